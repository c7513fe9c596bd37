// A persistent queue between two threads: one pushes lines from the standard input, the other one
// processes them. After a restart it continues where it stopped. Usage: work_queue DIRECTORY
#include <iostream>
#include <spanlog.hpp>
#include <thread>

int main(int argc, char **argv) try {
    spanlog::Queue queue(argc > 1 ? argv[1] : "work", {
        "capacity=64MiB",                           // limits the disk space
        "on_full=block=1d",                         // a push waits if the queue is full
    });

    std::thread worker([&queue] {
        auto reader = queue.reader();
        for (;;) {
            const auto records = reader.pop_many(std::chrono::milliseconds(-1), 100);
            for (const auto record : records) {
                if (record.body().empty()) {     // the end marker that is pushed below
                    reader.ack_up_to(record.end());
                    return;
                }
                std::cout << "done " << record.number() << ": " << record.body() << '\n';
                reader.ack_up_to(record.end());        // otherwise it is popped again
            }
        }
    });
    for (std::string line; std::getline(std::cin, line);) {
        if (!line.empty()) queue.push(line);
    }
    queue.push("");
    worker.join();
    queue.close();
} catch (const spanlog::Error &error) {
    std::cerr << error.what() << '\n';
    return 1;
}
