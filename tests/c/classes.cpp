// Tests of the C++ interface.
#include <spanlog.hpp>

#include <poll.h>

#include <iostream>
#include <thread>
#include <type_traits>

#include "check.h"

static constexpr std::chrono::seconds HANG_TIMEOUT(HANG_TIMEOUT_S);

static const spanlog::Options SMALL = {"segment_size=64KiB"};

static_assert(!std::is_copy_constructible_v<spanlog::Store>, "one owner");
static_assert(std::is_nothrow_move_constructible_v<spanlog::Store>, "it can move");
static_assert(std::is_nothrow_move_constructible_v<spanlog::Batch>, "it can move");

static spanlog::Batch read_and_close(const std::string &root) {
    spanlog::Store store(root, SMALL);
    store.append(spanlog::Message("orders", 7, "tea").tags("drink").key("k1").key("k2").property(
        "region", "north"));
    return store.read("orders", 7, 0);
}

static void batch_outlives_its_store(const std::string &folder) {
    const auto batch = read_and_close(folder + "/outlives");
    CHECK(batch.size() == 1 && !batch.empty() && batch.next() == 1 && batch.max() == 1);
    const auto message = *batch.begin();
    CHECK(message.body() == "tea" && message.tags() == "drink" && message.keys() == "k1 k2");
    CHECK(message.queue() == 7 && message.property("region") == "north");
    CHECK(!message.property("none") && message.unique_id().size() == 32);
}

static void errors_are_thrown_or_returned(const std::string &folder) {
    spanlog::Store store(folder + "/errors", SMALL);
    try {
        store.append({"a/b", 0, "x"});
        FAIL("expected an error");
    } catch (const spanlog::Error &error) {
        CHECK(error.status() == SPANLOG_STATUS_INVALID && error.offset() == 1u);
        CHECK(!error.is_fatal() && !error.limit() && error.path().empty());
    }
    auto second = spanlog::Store::try_open(folder + "/errors");
    CHECK(!second && second.error().status() == SPANLOG_STATUS_LOCKED);
    CHECK(second.error().is_retriable() && !second.error().path().empty());
    auto receipt = store.try_append({"orders", 0, "x"});
    CHECK(receipt && receipt.value().queue_offset == 0);
    spanlog::Store moved = std::move(store);
    auto closed = store.try_append({"orders", 0, "x"});
    CHECK(!closed && closed.error().status() == SPANLOG_STATUS_INVALID);
    moved.close();
    CHECK(moved.try_append({"orders", 0, "x"}).error().status() == SPANLOG_STATUS_CLOSED);
    moved.close();
    spanlog::Store::destroy(folder + "/errors");
}

/* Regression test: the result and its batch were destroyed before the loop began. */
static void loop_over_temporary_result_is_safe(const std::string &folder) {
    spanlog::Store store(folder + "/temporary", SMALL);
    store.append({"orders", 0, "tea"});
    std::string seen;
    for (const auto message : store.try_read("orders", 0, 0).value()) seen += message.body();
    CHECK(seen == "tea");
    const spanlog::Error &error = store.try_append({"a/b", 0, "x"}).error();
    CHECK(error.status() == SPANLOG_STATUS_INVALID && error.offset() == 1u);
}

static void corrupt_compressed_body_throws(const std::string &folder) {
    spanlog::Store store(folder + "/compressed", SMALL);
    const spanlog::Message message("orders", 0, "not zlib");
    spanlog_message raw = message.raw();
    raw.sys_flag = 1;
    CHECK(spanlog_store_append(store.raw(), &raw, nullptr, nullptr) == SPANLOG_STATUS_OK);
    store.append({"orders", 0, "tea"});
    const auto batch = store.read("orders", 0, 0);
    CHECK(batch.size() == 2 && batch[0].stored_body() == "not zlib" && batch[1].body() == "tea");
    try {
        (void)batch[0].body();
        FAIL("expected an error");
    } catch (const spanlog::Error &error) {
        CHECK(error.status() == SPANLOG_STATUS_CORRUPT);
    }
}

static bool contains(const std::string &report, const std::string &text) {
    return report.find(text) != std::string::npos;
}

static void directories_have_their_own_thresholds(const std::string &folder) {
    const auto other = folder + "/d1=draining,clean:50%,force:50%";
    spanlog::Store store(folder + "/disks", {"segment_size=4KiB", "directory=" + folder + "/d0",
                                             "directory=" + other});
    const auto report = store.report("inspect");
    CHECK(contains(report, "{\"path\":\"" + folder + "/d0\",\"role\":\"read-write\""));
    CHECK(contains(report, "\"draining\"") && contains(report, "\"force\":0.5"));
    CHECK(store.watermarks().start == 0);
    CHECK(!store.bounds("orders", 0));
}

static void watch_wakes_threads_and_descriptors(const std::string &folder) {
    spanlog::Store store(folder + "/watch", SMALL);
    auto watch = store.watch("orders");
    CHECK(!watch.wait(std::chrono::milliseconds(0)));
    std::thread appender([&] { store.append({"orders", 3, "tea"}); });
    CHECK(watch.wait(HANG_TIMEOUT));
    appender.join();
    pollfd ready = {watch.event_fd(), POLLIN, 0};
    CHECK(poll(&ready, 1, 0) == 1);
    watch.clear_event();
    CHECK(poll(&ready, 1, 0) == 0);
    CHECK(store.wait("orders", 3, 0, std::chrono::milliseconds(0)));
    CHECK(!store.wait("orders", 3, 1, std::chrono::milliseconds(0)));
    // Closing the store ends waiting calls.
    std::thread closer([&] { store.close(); });
    try {
        while (watch.wait(HANG_TIMEOUT)) watch.clear_event();
        FAIL("expected an error");
    } catch (const spanlog::Error &error) {
        CHECK(error.status() == SPANLOG_STATUS_CLOSED);
    }
    closer.join();
}

static void cursor_destructor_flushes(const std::string &folder) {
    spanlog::Store store(folder + "/cursor", SMALL);
    store.append({"orders", 2, "tea"});
    store.append({"orders", 2, "milk"});
    {
        auto cursor = store.cursor("orders", "billing");
        auto watch = cursor.watch();
        const auto delivery = cursor.poll(HANG_TIMEOUT);
        CHECK(delivery.size() == 2 && delivery.missed().empty() && delivery.failures().empty());
        for (const auto message : delivery) {
            CHECK(message.queue() == 2 && message.attempt() == 1);
            if (message.body() == "tea") cursor.ack(message);
        }
        CHECK(cursor.lag().messages == 1);
        CHECK(cursor.poll(std::chrono::milliseconds(0)).empty());
        try {
            cursor.ack(spanlog_lease{});
            FAIL("expected an error");
        } catch (const spanlog::Error &error) {
            CHECK(error.status() == SPANLOG_STATUS_INVALID);
        }
    }
    auto cursor = store.cursor("orders", "billing");
    const auto rest = cursor.poll(std::chrono::milliseconds(0), 1);
    CHECK(rest.size() == 1 && (*rest.begin()).body() == "milk" && (*rest.begin()).attempt() == 2);
    cursor.ack_up_to(2, 2);
    cursor.flush();
    spanlog_seek start = SPANLOG_SEEK_INIT;
    start.kind = SPANLOG_SEEK_KIND_START;
    cursor.seek(start);
    CHECK(cursor.lag().messages == 2);
    store.close();
    CHECK(cursor.try_poll(std::chrono::seconds(0)).error().status() == SPANLOG_STATUS_CLOSED);
    cursor.close();
}

static void rejected_jobs_become_dead_letters(const std::string &folder) {
    spanlog::Store store(folder + "/jobs", SMALL);
    store.append(spanlog::Message("jobs", 2, "tea").tags("drink"));
    const auto bread = spanlog::Message("jobs", 3, "bread").tags("food").id("b").ttl(HANG_TIMEOUT);
    CHECK(!store.append(bread).is_duplicate && store.append(bread).is_duplicate);
    spanlog::CursorOptions options;
    options.queues = {2, 3};
    options.visibility = HANG_TIMEOUT;
    options.max_attempts = 2;
    options.tags = "drink";
    options.where = "TAGS <> 'sweet'";
    options.hold_age = std::chrono::hours(1);
    options.hold_bytes = 1 << 20;
    auto cursor = store.cursor("jobs", "workers", options);
    CHECK(contains(cursor.report(), "\"hold_age_ms\":3600000,\"hold_bytes\":1048576,"));
    const auto delivery = cursor.poll(HANG_TIMEOUT);
    CHECK(delivery.size() == 1 && delivery[0].body() == "tea");
    cursor.extend(*delivery.begin(), HANG_TIMEOUT);
    cursor.nack(*delivery.begin(), std::chrono::milliseconds(1));
    const auto again = cursor.poll(HANG_TIMEOUT);
    CHECK(again.size() == 1 && (*again.begin()).attempt() == 2);
    const spanlog_lease lease = (*again.begin()).lease();
    cursor.release(lease);
    const auto last = cursor.poll(HANG_TIMEOUT);
    cursor.nack(*last.begin(), {}, "no water");
    CHECK(cursor.poll(std::chrono::milliseconds(0)).empty());
    const auto dead = store.read("%DLQ%workers", 0, 0);
    CHECK(dead.size() == 1 && dead[0].body() == "tea");
    options.ordered = options.keep_leases = true;
    options.visibility = std::chrono::hours(1);
    const auto leased = store.cursor("jobs", "broker", options).poll(HANG_TIMEOUT);
    auto broker = store.cursor("jobs", "broker", options);
    CHECK(leased.size() == 1 && broker.poll(std::chrono::milliseconds(0)).empty());
    broker.dead_letter(*leased.begin());
    CHECK(store.read("%DLQ%broker", 0, 0).size() == 1);
    CHECK(options.raw().ordered == SPANLOG_SWITCH_ON);
    options.visibility = std::chrono::seconds(0);
    try {
        store.cursor("jobs", "workers", options);
        FAIL("expected an error");
    } catch (const spanlog::Error &error) {
        CHECK(error.status() == SPANLOG_STATUS_INVALID);
    }
}

static void unacknowledged_records_are_popped_again(const std::string &folder) {
    spanlog::Queue queue(folder + "/queue", {"capacity=16MiB"});
    CHECK(!spanlog::Queue::try_open(folder + "/queue"));
    auto reader = queue.reader();
    pollfd ready = {reader.event_fd(), POLLIN, 0};
    CHECK(poll(&ready, 1, 0) == 0);
    const auto end = queue.push("tea");
    CHECK(queue.push_many({"milk", "sugar"}) > end && poll(&ready, 1, 0) == 1);
    const auto peeked = reader.peek();
    CHECK(peeked[0].body() == "tea" && reader.stat().unread_records == 3);
    const auto first = reader.pop_many(HANG_TIMEOUT, 1);
    CHECK(first.size() == 1 && first[0].end() == end && first[0].number() == 0);
    CHECK(reader.pop_many(std::chrono::milliseconds(0)).size() == 2);
    reader.clear_event();
    CHECK(poll(&ready, 1, 0) == 0 && reader.peek().empty());
    reader.ack_up_to(end);
    reader.rewind();
    std::string seen;
    for (const auto record : reader.pop_many(std::chrono::milliseconds(0))) seen += record.body();
    CHECK(seen == "milksugar" && contains(queue.report("stat"), "\"records\":2,"));
    reader.rewind();
    CHECK(reader.pop_many(HANG_TIMEOUT).last_end() > end);
    CHECK(!reader.skip_damaged() && contains(queue.report("verify"), "\"findings\":[]"));
    queue.flush();
    queue.remove_reader("default");
    CHECK(reader.try_pop_many(std::chrono::seconds(0)).error().status() == SPANLOG_STATUS_CLOSED);
    queue.close();
    CHECK(queue.try_push("x").error().status() == SPANLOG_STATUS_CLOSED);
    CHECK(first[0].body() == "tea");
}

static void iteration_returns_all_messages_that_are_left(const std::string &folder) {
    spanlog::Store store(folder + "/iteration", {"segment_size=64KiB"});
    for (int count = 0; count < 1000; count++) store.append({"orders", 0, "tea"});
    CHECK(store.trim(65536) == 65536);
    std::uint64_t next = store.read("orders", 0, 0).min();
    CHECK(next > 0 && next + 256 < 1000);
    auto messages = store.messages("orders");
    for (const auto message : messages) CHECK(message.queue_offset() == next++);
    CHECK(next == 1000);
    store.append({"orders", 0, "coffee"});
    CHECK((*messages.begin()).body() == "coffee");
    auto none = store.messages("nothing");
    CHECK(none.begin() == none.end());
}

static void lookups_find_messages(const std::string &folder) {
    spanlog::Store store(folder + "/lookups", SMALL);
    store.append(spanlog::Message("orders", 0, "tea").tags("drink").key("k1").property(
        "UNIQ_KEY", "A0000000000000000000000000000000"));
    const auto second = store.append(spanlog::Message("orders", 0, "bread").tags("food").key("k1"));
    const auto both = store.query("orders", "k1");
    CHECK(both.size() == 2 && both[0].body() == "bread" && store.query("orders", "k2").empty());
    const auto found = store.find_by_id("orders", "A0000000000000000000000000000000");
    CHECK(found.size() == 1 && found[0].body() == "tea");
    spanlog::ReadOptions wanted;
    wanted.tags = "drink || sweet";
    const auto drinks = store.read("orders", 0, 0, wanted);
    CHECK(drinks.size() == 1 && drinks[0].body() == "tea" && drinks.next() == 2);
    CHECK(drinks[0].properties().size() >= 3 && drinks[0].properties()[0].second == "k1");
    wanted.where = "TAGS <> 'drink'";
    CHECK(store.read("orders", 0, 0, wanted).status() == SPANLOG_READ_STATUS_NO_MATCH);
    wanted.tags.clear();
    const auto others = store.read("orders", 0, 0, wanted);
    CHECK(others[0].body() == "bread");
    wanted.where = "TAGS <>";
    const auto refused = store.try_read("orders", 0, 0, wanted);
    CHECK(!refused && refused.error().status() == SPANLOG_STATUS_INVALID);
    CHECK(refused.error().offset() == 7u);
    CHECK(store.offset_at("orders", 0, second.store_ms + 1) == 2);
    CHECK(store.offset_at("orders", 0, second.store_ms, SPANLOG_BOUNDARY_UPPER) == 1);
}

static void cursors_are_listed_and_deleted(const std::string &folder) {
    spanlog::Store store(folder + "/cursors", SMALL);
    store.append(spanlog::Message("orders", 0, "tea"));
    CHECK(store.report("cursors") == "[]");
    store.cursor("orders", "billing").close();
    spanlog::CursorOptions at_end;
    at_end.from_end = true;
    store.cursor("orders", "audit", at_end).close();
    const auto all = store.report("cursors");
    CHECK(contains(all, "\"audit\"") && contains(all, "\"billing\""));
    store.delete_cursor("orders", "audit");
    CHECK(!contains(store.report("cursors"), "\"audit\""));
}

static void reports_describe_the_store(const std::string &folder) {
    const auto other = folder + "/added";
    spanlog::Store store(folder + "/reports", {"background=false", "segment_size=4KiB"});
    std::vector<spanlog::Message> batch{{"orders", 5, "tea"}, {"orders", 5, "milk"}};
    const auto receipt = store.append_many_durable(batch);
    CHECK(store.watermarks().flushed == receipt.end);
    CHECK(store.wait_appended(0, std::chrono::milliseconds(0)));
    CHECK(!store.wait_appended(receipt.end, std::chrono::milliseconds(0)));
    store.wait_indexed();
    CHECK(store.watermarks().indexed == receipt.end);
    store.run(SPANLOG_TASK_INDEX);
    CHECK(contains(store.report("inspect"), "\"bounds\":{\"min\":0,\"max\":2}"));
    CHECK(contains(store.report("recovery"), "\"records\":0,"));
    CHECK(contains(store.report("plan_clean"), "\"reason\":\"kept_last\""));
    CHECK(store.report("deleted_segments") == "[]");
    store.add_directory(other);
    CHECK(store.configure({"retention=30d"}).find("\"new\":\"30d\"") != std::string::npos);
    CHECK(store.report("options").find("\"retention\":\"30d\"") != std::string::npos);
    store.set_usage(other, 10, 90);
    CHECK(contains(store.report("inspect"), "\"used_bytes\":10,"));
    store.remove_directory(other);
    CHECK(contains(spanlog::Verification(store).report(), "\"records\":2,"));
    auto cursor = store.cursor("orders", "billing");
    CHECK(contains(cursor.report(), "\"lag\":{\"messages\":2,"));
    CHECK(!cursor.next_due_ms() && cursor.poll(std::chrono::milliseconds(0)).size() == 2);
    CHECK(cursor.next_due_ms());
    CHECK(spanlog::version() == SPANLOG_VERSION);
}

static void verification_finds_damage(const std::string &folder) {
    const auto root = folder + "/damaged";
    {
        spanlog::Store store(root, SMALL);
        for (const auto *body : {"first", "second"}) store.append({"orders", 0, body});
    }
    CHECK(contains(spanlog::Verification(root).report(), "\"is_sound\":true"));
    FILE *segment = fopen((root + "/commitlog/00000000000000000000").c_str(), "r+b");
    CHECK(segment && fseek(segment, 90, SEEK_SET) == 0 && fputc(0, segment) == 0);
    CHECK(fclose(segment) == 0);
    int steps = 0;
    const spanlog::Verification found(root, {}, [&](const spanlog_progress &) { steps++; });
    CHECK(contains(found.report(), "\"kind\":\"record\",\"is_damage\":true") && steps > 0);
}

static void messages_are_delayed_and_prepared(const std::string &folder) {
    spanlog::Store store(folder + "/parked", SMALL);
    store.append(spanlog::Message("orders", 0, "later").key("k").delay(std::chrono::hours(24)));
    CHECK(contains(store.delayed(), "[\"k\"]") && store.cancel("orders", "k") == 1);
    for (const auto *id : {"one", "two"}) store.prepare(id, {"orders", 0, id});
    store.rollback("one");
    CHECK(contains(store.transactions(), "two"));
    store.commit("two");
    CHECK(store.read("orders", 0, 0).size() == 1);
}

static void logger_receives_messages_up_to_its_level(const std::string &folder) {
    std::string lines;
    const auto logger = [&](spanlog_log_level level, std::string_view text) {
        lines += std::to_string(level) + " " + std::string(text) + "\n";
        throw std::runtime_error("ignored");
    };
    spanlog::Store store(folder + "/logger", {"segment_size=4KiB", "background=false"});
    const auto is_logged = [&] {
        lines.clear();
        store.append("orders", std::string(3000, 'x'));
        CHECK(store.trim(store.append("orders", std::string(3000, 'x')).position) > 0);
        return contains(lines, "3 deleted segment ");
    };
    spanlog::set_logger(logger, SPANLOG_LOG_LEVEL_WARN);
    CHECK(!is_logged());
    spanlog::set_logger(logger);
    CHECK(is_logged());
    spanlog::set_logger(nullptr);
    CHECK(!is_logged());
}

static void host_keeps_state_and_deletes_topics(const std::string &folder) {
    spanlog::Store store(folder + "/host", SMALL);
    for (const auto &value : {std::string(), std::string(100000, '\0')}) {
        store.set_state("vote", value);
        CHECK(store.state("vote") == value && store.scan_state().at("vote") == value);
    }
    CHECK(!store.compare_and_set_state("vote", std::nullopt, "2"));
    spanlog::Store::StateEntries many;
    for (int at = 0; at < 1500; ++at) many["k/" + std::to_string(at)] = std::string(100, 'v');
    CHECK(store.update_state(many, {{"k/0", std::nullopt}}, std::chrono::hours(24), true));
    CHECK(store.scan_state("k/").size() == 1500);
    CHECK(store.scan_state("k/", "k/0", 1).rbegin()->first == "k/1");
    store.set_state("vote", std::nullopt);
    CHECK(!store.state("vote"));
    const auto topic = spanlog::escape_topic("a/b");
    CHECK(spanlog::unescape_topic(topic) == "a/b");
    store.append({topic, 0, "tea"});
    store.delete_topic(topic);
    CHECK(store.read(topic, 0, 0).size() == 0);
    CHECK(contains(store.metrics(), "\"appended_messages\":1,"));
    CHECK(contains(store.metrics_text(), "\nspanlog_appended_messages_total 1\n"));
    spanlog::Queue queue(folder + "/host-queue");
    CHECK(contains(queue.metrics_text(), "\nspanlog_queue_records 0\n"));
    pollfd ready[] = {{store.space_fd(), POLLIN, 0}, {queue.space_fd(), POLLIN, 0}};
    CHECK(poll(ready, 2, 0) == 2 && store.wait_space({}) && queue.wait_space({}));
}

static void follower_takes_over(const std::string &folder) {
    const auto timeout = std::to_string(HANG_TIMEOUT_S) + "s";
    spanlog::Store leader(folder + "/leader", {SMALL[0], "peer_listen=0", "min_followers=1",
                                               "peer_allow_plain=127.0.0.1",
                                               "replication_timeout=" + timeout});
    const auto report = leader.replication();
    const auto at = report.find("127.0.0.1:");
    const auto address = report.substr(at, report.find('"', at) - at);
    spanlog::Store follower(folder + "/follower", {SMALL[0], "leader=" + address});
    leader.append({"orders", 0, "tea"});
    CHECK(follower.wait("orders", 0, 0, std::chrono::seconds(HANG_TIMEOUT_S)));
    const auto refused = follower.try_append({"orders", 0, "milk"});
    CHECK(!refused && refused.error().status() == SPANLOG_STATUS_NOT_LEADER);
    CHECK(!refused.error().is_retriable() && !refused.error().is_fatal());
    leader.close();
    follower.promote(true);
    CHECK(contains(follower.replication(), "\"state\":\"leading\""));
    CHECK(follower.append({"orders", 0, "milk"}).queue_offset == 1);
}

int main(int argc, char **argv) {
    if (argc != 2) FAIL("usage: %s FOLDER", argv[0]);
    batch_outlives_its_store(argv[1]);
    errors_are_thrown_or_returned(argv[1]);
    loop_over_temporary_result_is_safe(argv[1]);
    corrupt_compressed_body_throws(argv[1]);
    directories_have_their_own_thresholds(argv[1]);
    watch_wakes_threads_and_descriptors(argv[1]);
    cursor_destructor_flushes(argv[1]);
    rejected_jobs_become_dead_letters(argv[1]);
    unacknowledged_records_are_popped_again(argv[1]);
    messages_are_delayed_and_prepared(argv[1]);
    iteration_returns_all_messages_that_are_left(argv[1]);
    lookups_find_messages(argv[1]);
    cursors_are_listed_and_deleted(argv[1]);
    reports_describe_the_store(argv[1]);
    logger_receives_messages_up_to_its_level(argv[1]);
    host_keeps_state_and_deletes_topics(argv[1]);
    follower_takes_over(argv[1]);
    verification_finds_damage(argv[1]);
    return done();
}
