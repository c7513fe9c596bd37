"""Runs a program under the filter of system calls that hardened units of systemd have:

    SystemCallFilter=@system-service
    SystemCallFilter=~@privileged @resources

Any other call ends the process. Usage: confined.py PROGRAM [ARGUMENT ...]
"""

import ctypes
import os
import subprocess
import sys

# The actions of seccomp.h.
KILL_PROCESS = 0x8000_0000
ALLOW = 0x7FFF_0000


def calls_of(group):
    listing = subprocess.check_output(["systemd-analyze", "syscall-filter", group], text=True)
    calls = set()
    for line in listing.splitlines()[1:]:
        name = line.strip()
        if name.startswith("@"):
            calls |= calls_of(name)
        elif name.isidentifier():
            calls.add(name)
    return calls


def confine(allowed):
    seccomp = ctypes.CDLL("libseccomp.so.2")
    seccomp.seccomp_init.restype = ctypes.c_void_p
    rules = ctypes.c_void_p(seccomp.seccomp_init(KILL_PROCESS))
    for name in allowed:
        # This fails for the calls of other processors.
        number = seccomp.seccomp_syscall_resolve_name(name.encode())
        seccomp.seccomp_rule_add(rules, ALLOW, number, 0)
    assert seccomp.seccomp_load(rules) == 0


if __name__ == "__main__":
    confine(calls_of("@system-service") - calls_of("@privileged") - calls_of("@resources"))
    os.execv(sys.argv[1], sys.argv[1:])
