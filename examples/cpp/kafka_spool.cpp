// A disk spool in front of librdkafka: sends the lines of the standard input to Kafka, in order and
// at least once, across outages and restarts. Usage: kafka_spool DIRECTORY BROKERS TOPIC
#include <atomic>
#include <cstdlib>
#include <iostream>
#include <librdkafka/rdkafkacpp.h>
#include <memory>
#include <spanlog.hpp>
#include <thread>

// Exiting is safe at any time: the next run sends all records that are not acknowledged.
[[noreturn]] static void fail(const std::string &reason) {
    std::cerr << reason << '\n';
    std::_Exit(1);
}
static void check(RdKafka::ErrorCode code) { if (code) fail(RdKafka::err2str(code)); }
static struct : RdKafka::DeliveryReportCb {
    void dr_cb(RdKafka::Message &message) override { check(message.err()); }
} reports;
static std::atomic<bool> input_ended{false};

static std::unique_ptr<RdKafka::Producer> create_producer(const char *brokers) {
    std::string error;
    const std::unique_ptr<RdKafka::Conf> conf(RdKafka::Conf::create(RdKafka::Conf::CONF_GLOBAL));
    if (conf->set("bootstrap.servers", brokers, error) || conf->set("dr_cb", &reports, error) ||
        conf->set("message.timeout.ms", "0", error) ||               // retries without a limit
        conf->set("enable.idempotence", "true", error)) fail(error); // retries keep the order
    std::unique_ptr<RdKafka::Producer> producer(RdKafka::Producer::create(conf.get(), error));
    if (!producer) fail(error);
    return producer;
}

static void send_all(spanlog::QueueReader reader, const char *brokers, const char *topic) try {
    const auto kafka = create_producer(brokers);
    while (!input_ended || reader.stat().unread_records > 0) {
        const auto records = reader.pop_many(std::chrono::milliseconds(100), 1000);
        for (const auto record : records) {
            std::string line(record.body());
            check(kafka->produce(topic, /* partition */ 0, RdKafka::Producer::RK_MSG_COPY,
                                 line.data(), line.size(), nullptr, 0, 0, nullptr));
        }
        while (kafka->outq_len() > 0) kafka->poll(100); // until Kafka has acknowledged them all
        if (!records.empty()) reader.ack_up_to(records.last_end());
    }
} catch (const spanlog::Error &error) { fail(error.what()); }

int main(int argc, char **argv) try {
    if (argc != 4) fail("usage: kafka_spool DIRECTORY BROKERS TOPIC");
    // A record above Kafka's size limit would block the spool, so it is refused here.
    spanlog::Queue spool(argv[1], {"capacity=1GiB", "on_full=block=1d", "max_record=900KiB"});
    std::thread sender(send_all, spool.reader(), argv[2], argv[3]);
    for (std::string line; std::getline(std::cin, line);) {
        if (const auto pushed = spool.try_push(line); !pushed) fail(pushed.error().what());
    }
    std::cout << "all input is spooled" << std::endl;
    input_ended = true;
    sender.join();
    spool.close();
} catch (const spanlog::Error &error) { fail(error.what()); }
