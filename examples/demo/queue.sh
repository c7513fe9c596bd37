#!/usr/bin/env bash
# The third part of the demo: a record queue that is much larger than the memory it uses.
#
# BUILD   the directory with the programs of examples/rust
source "$(dirname "$0")/prepare.sh"
backlog=$BUILD/backlog

say 'A record queue whose producer is faster than its consumer, in bounded memory'
free_mib=$(($(df -Pk . | awk 'NR == 2 { print $4 }') / 1024))
backlog_mib=1024
if [ "$free_mib" -lt 8192 ]; then backlog_mib=128; echo "   (only $free_mib MiB are free, so the backlog is small)"; fi
"$backlog" big "$backlog_mib" >grown 2>&1 &
running=$!
wait_for 5 grown || fail "the backlog did not grow: $(tail -n 1 grown)"
end_running
sed 's/^/     /' grown
pushed=$(tail -n 1 grown | sed -n 's/.*pushed \([0-9]*\),.*/\1/p')
echo "   killed with SIGKILL after $pushed records of 8 KiB; started again, up to $backlog_mib MiB:"
"$backlog" big "$backlog_mib" >drained 2>&1 || fail "$(tail -n 1 drained)"
sed 's/^/     /' drained
came_back=$(sed -n '1s/.*pushed \([0-9]*\),.*/\1/p' drained)
[ "$came_back" -ge "$pushed" ] || fail "only $came_back of $pushed records survived"
tail -n 1 drained | grep ', 0 MiB ' >/dev/null || fail 'the queue was not drained'
well "all $pushed records survived the kill and were popped in order, with correct bytes"
