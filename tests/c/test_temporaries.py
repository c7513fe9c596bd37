"""C++ objects that refer to memory cannot be made of temporary objects."""

import pytest
from programs import PREFIX, STRICT, attempt

PROLOG = """
#include <spanlog.hpp>
using namespace spanlog;
struct Buffer { std::string text; operator std::string_view() const { return text; } };
struct Logger { void operator()(spanlog_log_level, std::string_view) const {} };
template <typename T> T temporary();
template <typename T> T &named();
void use(Store &store, Message &message, std::vector<Message> &messages) {
"""

# Each compiles if `@` is a named object, and does not if it is a temporary one.
STATEMENTS = [
    'Message(@<std::string>(), 0, "tea")',
    'Message("orders", 0, @<std::string>())',
    'Message("orders", 0, @<const std::string>())',
    'Message("orders", 0, @<Buffer>())',
    'messages.push_back({"orders", 0, @<std::string>()})',
    "message.tags(@<std::string>())",
    "message.key(@<std::string>())",
    "message.id(@<std::string>())",
    'message.property(@<std::string>(), "value")',
    'message.property("name", @<std::string>())',
    "@<Message>().raw()",
    "@<CursorOptions>().raw()",
    "@<Batch>()[0].body()",
    "@<Batch>().begin()",
    "@<Delivery>()[0].body()",
    "@<Delivery>().begin()",
    "@<Delivery>().failures()",
    "@<Records>()[0].body()",
    "@<Records>().begin()",
    "MessageView(@<spanlog_message_view>())",
    "Record(@<spanlog_record>())",
    "set_logger(@<const Logger>())",
]

SAFE = [
    "store.append(temporary<std::string>(), temporary<std::string>())",
    'store.try_append("orders", temporary<Buffer>(), 3)',
    'Message("orders", 0, temporary<std::string_view>())',
    'Message("orders", 0, {temporary<char *>(), 3}).tags(temporary<const char *>())',
    'Message("orders", 0, {})',
]


def compiled(compiler, statements):
    source = PROLOG + "".join(f"(void){statement};\n" for statement in statements) + "}\n"
    flags = ["-std=c++17", *STRICT, "-Wno-unused-parameter", f"-I{PREFIX}/include"]
    limit = ["-ferror-limit=0"] if compiler == "clang++" else []
    return attempt(compiler, *flags, *limit, "-fsyntax-only", "-x", "c++", "-", input=source)


@pytest.mark.parametrize("compiler", ["g++", pytest.param("clang++", marks=pytest.mark.system)])
def test_views_of_temporaries_do_not_compile(compiler):
    accepted = compiled(compiler, [text.replace("@", "named") for text in STATEMENTS] + SAFE)
    assert accepted.returncode == 0, accepted.stderr
    refused = compiled(compiler, [text.replace("@", "temporary") for text in STATEMENTS])
    errors = [line for line in refused.stderr.splitlines() if " error: " in line]
    for number, statement in enumerate(STATEMENTS, PROLOG.count("\n") + 1):
        assert any(line.startswith(f"<stdin>:{number}:") for line in errors), statement
