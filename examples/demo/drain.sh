#!/usr/bin/env bash
# The second part of the demo: a disk is added and another one is drained, while one process
# appends and another one reads.

# In a namespace of its own, any user can mount small file systems.
if [ "$(id -u)" != 0 ] && unshare --map-root-user --mount true 2>/dev/null; then
    exec unshare --map-root-user --mount "$0"
fi
source "$(dirname "$0")/prepare.sh"

mkdir one two three four
for dir in one two three four; do
    if mount -t tmpfs -o size=16m spanlog-demo "$dir" 2>/dev/null; then mounted+=("$work/$dir"); fi
done
store=(--root root)

say 'Three disks, a writer and a reader'
"$spanlog" init "${store[@]}" --directory one --directory two --directory three \
    --segment-size 256KiB --move-rate 2MiB >/dev/null
seq 40000 | "$spanlog" append "${store[@]}" --topic events --lines --summary >/dev/null
# About 1,000 messages per second, until the file `stop` exists or the demo has ended.
produce() {
    local next=40001
    while [ -e "$work" ] && [ ! -e stop ]; do
        seq $next $((next += 10, next - 1))
        sleep 0.01
    done
}
produce | "$spanlog" append "${store[@]}" --topic events --lines --receipts >acks 2>errors &
writer=$!
"$spanlog" read "${store[@]}" --topic events --follow --bodies >followed 2>>errors &
running=$!
wait_for 40100 followed || fail "the reader has stopped: $(cat errors)"
show disks "${store[@]}"

say 'Add a disk, and rebalance'
show disks add "${store[@]}" four
show disks rebalance "${store[@]}" --apply

say 'Drain a disk and remove it, while both processes continue'
before=$(wc -l <acks)
show disks drain "${store[@]}" two
during=$(($(wc -l <acks) - before))
show disks remove "${store[@]}" two --apply
[ -z "$(ls two)" ] || fail 'the drained disk still has files'
show disks "${store[@]}"

touch stop
wait $writer || fail "an append failed: $(cat errors)"
"$spanlog" read "${store[@]}" --topic events --bodies >stored
total=$(($(wc -l <stored)))
seq $total | cmp -s - stored || fail 'messages are missing'
wait_for $total followed || fail "the reader has stopped: $(cat errors)"
end_running
cmp -s stored followed || fail 'the reader received other messages'
well "no append failed, $during of them during the drain; the reader received all $total messages in order"
