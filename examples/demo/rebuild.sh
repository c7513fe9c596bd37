#!/usr/bin/env bash
# The third part of the demo: one of six disks is destroyed and rebuilt from parities, while one
# process appends and another one reads.

# In a namespace of its own, any user can mount small file systems.
if [ "$(id -u)" != 0 ] && unshare --map-root-user --mount true 2>/dev/null; then
    exec unshare --map-root-user --mount "$0"
fi
source "$(dirname "$0")/prepare.sh"

new_disk() {
    mkdir "$1"
    mount -t tmpfs -o size=16m spanlog-demo "$1" 2>/dev/null && mounted+=("$work/$1")
}
directories=()
for dir in one two three four five six; do
    if ! new_disk $dir; then
        say 'A rebuild needs six disks, and this user cannot mount any: run the demo as root'
        exit
    fi
    directories+=(--directory $dir)
done
store=(--root root)

# wait_until TEXT COMMAND...: repeats the command until it succeeds. Fails with TEXT after a minute.
wait_until() {
    local deadline=$((SECONDS + 60))
    until "${@:2}"; do
        kill -0 $running 2>/dev/null && [ $SECONDS -lt $deadline ] || fail "$1: $(cat errors)"
        sleep 0.05
    done
}
reports() { [[ $("$spanlog" disks "${store[@]}" --json 2>/dev/null) = *"$1"* ]]; }
is_protected() { reports '"protection":"protected"'; }
has_lines() { [ "$(wc -l <"$2")" -ge "$1" ]; }
has_parities() { [ "$(find . -name '*.parity' 2>/dev/null | wc -l)" -ge 4 ]; }
# read_all COUNT: reads at least COUNT messages into the file `stored`, and sets `total`.
read_all() {
    "$spanlog" read "${store[@]}" --topic events --bodies >stored 2>>errors ||
        fail "a read failed: $(cat errors)"
    total=$(($(wc -l <stored)))
    [ $total -ge "$1" ] && seq $total | cmp -s - stored || fail 'messages are missing'
}

say 'Six disks with parity, a writer and a reader'
"$spanlog" init "${store[@]}" "${directories[@]}" --segment-size 256KiB >/dev/null 2>&1
seq 50000 | "$spanlog" append "${store[@]}" --topic events --lines --summary >/dev/null
show config "${store[@]}" --redundancy parity
# About 1,000 messages per second, until the file `stop` exists or the demo has ended.
produce() {
    local next=50001
    while [ -e "$work" ] && [ ! -e stop ]; do
        seq $next $((next += 10, next - 1))
        sleep 0.01
    done
}
touch acks followed errors
produce | "$spanlog" append "${store[@]}" --topic events --lines --receipts --json >acks 2>>errors &
writer=$!
"$spanlog" read "${store[@]}" --topic events --follow --bodies >followed 2>>errors &
running=$!
wait_until 'the reader has stopped' has_lines 50100 followed
wait_until 'the store is not protected' is_protected
wait_until 'the store has no parities' has_parities
show disks "${store[@]}"

say 'Destroy a disk, while both processes continue'
before=$(wc -l <acks)
# The files of a tmpfs do not survive this. The mount point remains, and is empty.
echo '   $ umount --lazy three'
umount --lazy three
unset 'mounted[2]'
wait_until 'the store has not noticed the loss' reports '"protection":"degraded"'
# Its exit code reports the offline directory.
show disks "${store[@]}" || true
read_all $((50000 + before))
well "a new process still reads all $total messages, those of that disk from parities and mirrors"

say 'Replace the disk'
new_disk seven || fail 'cannot mount a new disk'
show disks replace "${store[@]}" three seven
wait_until 'the store is not protected again' is_protected
during=$(($(wc -l <acks) - before))
show disks "${store[@]}"

touch stop
wait $writer || fail "an append failed: $(cat errors)"
read_all $((50000 + $(wc -l <acks)))
wait_until 'the reader has stopped' has_lines $total followed
end_running
cmp -s stored followed || fail 'the reader received other messages'
well "no append failed, $during of them between the loss and the end of the rebuild"
well "all $total messages are intact, and the reader received them in order"
