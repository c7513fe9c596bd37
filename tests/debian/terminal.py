"""terminal.py COUNT COMMAND...: runs a command in a terminal, and types PASSWORD for sudo.

Fails if the command fails, or unless sudo asks exactly COUNT times, and before the compiler starts.
"""

import contextlib
import os
import pty
import sys

PROMPT = b"[sudo] password for"

expected = int(sys.argv[1])
child, terminal = pty.fork()
if child == 0:
    os.execvp(sys.argv[2], sys.argv[2:])

output = b""
answers = 0
# Linux reports the end of a terminal as an error.
with contextlib.suppress(OSError):
    while chunk := os.read(terminal, 65536):
        sys.stdout.buffer.write(chunk.replace(b"\r\n", b"\n"))
        sys.stdout.flush()
        output += chunk
        if output.count(PROMPT) > answers:
            answers += 1
            os.write(terminal, os.environb[b"PASSWORD"] + b"\n")

_, status = os.waitpid(child, 0)
if status != 0:
    sys.exit(f"the command failed with the status {os.waitstatus_to_exitcode(status)}")
if answers != expected:
    sys.exit(f"sudo asked {answers} times, expected {expected}")
if b"compiling" in output.rpartition(PROMPT)[0].lower():
    sys.exit("sudo asked after the compiler had started")
