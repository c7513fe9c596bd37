// Appends messages, reads them back and shows both ways to handle errors.
// Usage: quickstart DIRECTORY
#include <iostream>
#include <spanlog.hpp>

int main(int argc, char **argv) try {
    spanlog::Store store(argc > 1 ? argv[1] : "quickstart-store");

    store.append(spanlog::Message("orders", 0, "tea").tags("drink").key("order-1"));
    store.append_many({{"orders", 0, "coffee"}, {"orders", 0, "cocoa"}});
    const auto receipt = store.append_durable({"orders", 0, "survives a power failure"});
    std::cout << "message " << receipt.queue_offset << " is durable\n";

    // Functions that start with `try_` return errors instead of throwing them.
    if (auto outcome = store.try_append({"no/topic", 0, "x"}); !outcome) {
        std::cout << "refused: " << outcome.error().what() << '\n';
    }

    for (const auto message : store.messages("orders")) {
        std::cout << message.queue_offset() << ": " << message.body();
        if (!message.tags().empty()) std::cout << " [" << message.tags() << ']';
        std::cout << '\n';
    }
    store.close();
} catch (const spanlog::Error &error) {
    std::cerr << error.what() << '\n';
    return 1;
}
