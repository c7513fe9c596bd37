#!/usr/bin/env bash
# Demonstrates spanlog on a temporary store with three directories of unequal size: imports a log
# file, reads it back, queries and follows it, fills a disk, deletes old segments, kills the appending
# process and recovers. Then it reads one store from four languages, drains a large queue, and
# replaces the killed leader of a replicated log.
#
#   INPUT=FILE scripts/demo.sh    imports FILE instead of the package log
#
# The script removes everything that it created when it ends.
set -euo pipefail
cd "$(dirname "$0")/.."
export PATH="${CARGO_HOME:-$HOME/.cargo}/bin:$PATH:/usr/sbin:/sbin"
# Makes every tool sort, cut and compare bytes: log files may have any encoding.
export LC_ALL=C

if [ -t 1 ] && [ -z "${NO_COLOR:-}" ]; then bold=$'\e[1m' good=$'\e[32m' bad=$'\e[31m' off=$'\e[0m'; else bold='' good='' bad='' off=''; fi
step=0
say() { step=$((step + 1)); printf '\n%s%d. %s%s\n' "$bold" "$step" "$1" "$off"; }
show() { printf '   $ spanlog %s\n' "$*"; "$spanlog" "$@" | sed "s|$work/||g; s/^/     /"; }
well() { printf '   %sok%s %s\n' "$good" "$off" "$1"; }
fail() { printf '   %sFAILED%s %s\n' "$bad" "$off" "$1"; exit 1; }

input=${INPUT:+$(realpath "$INPUT")}
for candidate in /var/log/dpkg.log /var/log/dpkg.log.1 /var/lib/dpkg/status; do
    [ -n "$input" ] && break
    if [ -s "$candidate" ]; then input=$candidate; fi
done
[ -s "$input" ] || fail "${input:-no log file found}: nothing to import; choose a text file with INPUT=FILE"

echo "Building the command (takes a few minutes the first time)."
cargo build --release --locked --quiet -p spanlog-cli -p spanlog-examples -p spanlog-ffi
spanlog=$(realpath "${CARGO_TARGET_DIR:-target}/release/spanlog")
backlog=$(realpath "${CARGO_TARGET_DIR:-target}/release/backlog")

source scripts/tmpdir.sh
work=$(mktemp -d "$TMPDIR/spanlog-demo.XXXXXX")
tree=$PWD
running=''
mounted=()
finish() {
    [ -z "$running" ] || kill -9 "$running" 2>/dev/null || true
    cd /
    for dir in ${mounted[@]+"${mounted[@]}"}; do umount "$dir" || true; done
    rm -rf "$work"
}
trap finish EXIT
# Kills the background process.
end_running() {
    kill -9 "$running" && wait "$running" 2>/dev/null || true
    running=''
}
# wait_for LINES FILE: waits until FILE has LINES lines. Fails if the background process ends before.
wait_for() {
    local is_running=yes
    while [ "$(cat "$2" 2>/dev/null | wc -l)" -lt "$1" ]; do
        [ $is_running ] || return 1
        # The process may have written the last lines just before it ended, so check once more.
        kill -0 "$running" 2>/dev/null || is_running=''
        sleep 0.01
    done
}
# Of a large file, a part is enough. To fill the disks, a small file is imported repeatedly.
LC_ALL=C grep -av '^[[:space:]]*$' "$input" | tr -d '\000\001\002\r' | cut -c1-2000 | head -n 20000 | head -c 1500000 >"$work/lines" || true
lines=$(wc -l <"$work/lines")
[ "$lines" -gt 0 ] || fail "$input has no lines of text"
cp "$work/lines" "$work/filling"
while [ "$(wc -c <"$work/filling")" -lt 300000 ]; do
    cat "$work/filling" "$work/filling" >"$work/more" && mv "$work/more" "$work/filling"
done

mkdir "$work/small" "$work/medium" "$work/large"
kind='directories on one disk (as root, the demo mounts a file system for each)'
if [ "$(id -u)" = 0 ]; then
    for pair in small:6 medium:12 large:24; do
        dir=$work/${pair%:*}
        if mount -t tmpfs -o "size=${pair#*:}m" spanlog-demo "$dir" 2>/dev/null; then mounted+=("$dir"); fi
    done
    [ ${#mounted[@]} -ne 3 ] || kind='file systems of 6, 12 and 24 MiB'
fi
store=(--root root)
cd "$work"

say "One log in three directories: $kind"
echo "   importing $lines lines of $input; tags from column 3, keys from column 4"
show append "${store[@]}" --directory small --directory medium --directory large --segment-size 256KiB \
    --topic packages --queues 4 --tag-column 3 --key-column 4 --lines "$work/lines" --no-acks

say 'Read every line back'
"$spanlog" read "${store[@]}" --topic packages --bodies | sort >"$work/read"
sort "$work/lines" | cmp -s - "$work/read" || fail 'the lines that were read differ from the input'
well "$lines lines are identical to the input"
queues=$("$spanlog" inspect "${store[@]}" --json | grep -o '"queue":[0-9]*' | cut -d: -f2 | sort -u)
for queue in $queues; do
    "$spanlog" read "${store[@]}" --topic packages --queue $queue --bodies >"$work/queue"
    # A queue keeps the order of the file, so its lines are a subsequence of the file.
    awk 'NR == FNR { want[++n] = $0; next } i < n && $0 == want[i + 1] { i++ } END { exit i != n }' \
        "$work/queue" "$work/lines" || fail "queue $queue is out of order"
done
well "all queues are in order: $(echo $queues)"
show read "${store[@]}" --topic packages --count 3 --verify

say 'Query and follow'
# Uses the most frequent tag and key. The results must have exactly the lines with them.
tag=$(awk 'NF >= 3 { print $3 }' lines | sort | uniq -c | sort -rn | awk 'NR == 1 { print $2 }')
key=$(awk 'NF >= 4 { print $4 }' lines | sort | uniq -c | sort -rn | awk 'NR == 1 { print $2 }')
"$spanlog" read "${store[@]}" --topic packages --tags "$tag" --json >tagged
[ "$(wc -l <tagged)" -eq "$(awk -v tag="$tag" '$3 == tag' lines | wc -l)" ] || fail "the messages with tag $tag differ from the lines with it"
well "tag $tag: $(wc -l <tagged) messages, found without reading others: spanlog read --tags $tag"
if [ -n "$key" ]; then
    "$spanlog" query "${store[@]}" --topic packages --count 1000000 --json "$key" >keyed
    [ "$(wc -l <keyed)" -eq "$(awk -v key="$key" '$4 == key' lines | wc -l)" ] || fail "the messages with key $key differ from the lines with it"
    well "key $key: $(wc -l <keyed) messages, found in the key index: spanlog query --topic packages $key"
fi
from=$("$spanlog" read "${store[@]}" --topic packages --json | grep -o '"stored_ms":[0-9]*' | cut -d: -f2 | sort -n | tail -n 1)
"$spanlog" read "${store[@]}" --topic packages --from-time "$from" --json >timed
last=$(grep -c "\"stored_ms\":$from[,}]" timed) || true
[ "$last" -gt 0 ] && [ "$last" -eq "$(wc -l <timed)" ] || fail 'reading by time returned other messages'
well "time: the $last messages of the last millisecond, found by binary search: spanlog read --from-time $from"
"$spanlog" tail "${store[@]}" --topic packages --last 1 --follow --bodies >followed 2>/dev/null &
running=$!
wait_for 1 followed || fail 'spanlog tail printed nothing'
"$spanlog" append "${store[@]}" --topic packages 'a new line' --no-acks >/dev/null
wait_for 2 followed || fail 'spanlog tail did not print the new message'
end_running
[ "$(tail -n 1 followed)" = 'a new line' ] || fail 'spanlog tail printed another message'
well 'a second process received a new message: spanlog tail --follow'

say 'Where the messages are stored'
show inspect "${store[@]}"

say 'Verify the store and draw a map of it'
show verify "${store[@]}"
"$spanlog" map "${store[@]}" --output "$work/map.html" >/dev/null
grep -q '</html>' "$work/map.html" || fail 'the map is incomplete'
well "$(wc -c <"$work/map.html") bytes of HTML without scripts: spanlog map --root ... --output map.html"

say 'Fill the disks: full ones get no new segments, then the oldest segments are deleted'
skipped='' cleaned=''
for round in $(seq 1 200); do
    "$spanlog" append "${store[@]}" --topic packages --queues 4 --lines "$work/filling" --no-acks \
        --json >"$work/out" 2>"$work/err" || true
    if [ -z "$skipped" ] && "$spanlog" disks "${store[@]}" --json | grep '"pressure":"\(force\|refuse\)"' >/dev/null; then
        skipped=$round
        echo "   after round $round, a disk is above its threshold:"
        show disks "${store[@]}"
    fi
    "$spanlog" clean "${store[@]}" --json >"$work/cleaned" 2>&1 || true
    if grep -q '"reason":"forced"\|"reason":"expired"' "$work/cleaned"; then cleaned=$round; break; fi
    [ ${#mounted[@]} -eq 3 ] || [ "$round" -lt 3 ] || break
done
if [ ${#mounted[@]} -eq 3 ]; then
    [ -n "$skipped" ] || fail 'no disk exceeded its threshold'
    [ -n "$cleaned" ] || fail 'no segment was deleted'
    echo "   after round $cleaned, all disks were above it, and the oldest segments were deleted:"
    grep -o '"base":[0-9]*,[^}]*"text":"deleted[^}]*' cleaned |
        sed 's|"base":\([0-9]*\),.*"text":"\([^"]*\)","path":"\([^"]*\)"|     \1 in \3: \2|' |
        sed "s|$work/||" || true
    show disks "${store[@]}"
    "$spanlog" append "${store[@]}" --topic packages --lines "$work/lines" --no-acks >/dev/null
    well 'appends continue'
else
    echo '   (the directories share one large disk, which does not fill up; showing a dry run instead)'
    show clean "${store[@]}" --dry-run
fi

say 'Kill a process while it appends'
# The events fit on the disks, and the pipe stays open, so that the process does not end by itself.
seq 1 20000 | sed 's/^/event /' >"$work/events"
mkfifo "$work/feed"
"$spanlog" append "${store[@]}" --topic events --lines --acks --no-color <"$work/feed" >"$work/acks" 2>/dev/null &
running=$!
exec 3>"$work/feed"
cat "$work/events" >&3 &
wait_for 3000 "$work/acks" || fail 'no message was acknowledged'
end_running
exec 3>&-
# The last line may be incomplete, because the process was killed while it printed.
acknowledged=$(($(wc -l <"$work/acks")))
[ "$acknowledged" -gt 0 ] || fail 'no message was acknowledged before the kill'
echo "   killed with SIGKILL after $acknowledged acknowledged messages"
show recover "${store[@]}"
"$spanlog" read "${store[@]}" --topic events --queue 0 --bodies >"$work/survivors"
survivors=$(wc -l <"$work/survivors")
[ "$survivors" -ge "$acknowledged" ] || fail "only $survivors of $acknowledged acknowledged messages survived"
head -n "$survivors" "$work/events" | cmp -s - "$work/survivors" || fail 'the messages differ'
well "$survivors messages survived: all $acknowledged acknowledged ones, in order, with identical bytes"

say 'Remove the store'
show destroy "${store[@]}" --yes
say 'One store in four languages: Python writes, Rust, Node.js and C read'
if python3 -c 'import sys, ensurepip, venv; sys.exit(sys.version_info < (3, 11))' 2>/dev/null; then
    echo '   building the wheel (takes a few minutes the first time)'
    # A separate script, because `set -e` has no effect in commands before `||`.
    "$tree/scripts/demo/wheel.sh" python >built 2>&1 || { cat built; fail 'could not build the wheel'; }
    "$(readlink python)" "$tree/scripts/demo/write.py" shared lines lines | sed 's/^/   /'
else
    echo '   Python 3.11 with venv is not installed; writing with the command instead'
    "$spanlog" append --root shared --topic lines --lines lines --no-acks
fi
# has_lines FILE LANGUAGE: checks the lines that a program in LANGUAGE read.
has_lines() {
    cmp -s lines "$1" || fail "$2 read other lines"
    well "$2 read all $lines lines"
}
"$spanlog" read --root shared --topic lines --bodies >by_command
has_lines by_command 'Rust'
if (cd "$tree" && scripts/pack-node.sh --check); then
    echo '   building the Node.js package (takes a few minutes the first time)'
    (cd "$tree" && scripts/pack-node.sh "$work/node") >built 2>&1 || { cat built; fail 'could not build the package'; }
    cp "$tree/scripts/demo/read.mjs" node/
    node node/read.mjs shared lines >by_node
    has_lines by_node "Node.js $(node --version)"
else
    echo '   Node.js 20.17 with npm is not installed'
fi
(cd "$tree" && packaging/install.sh "$work/c" >/dev/null)
cc -I c/include "$tree/scripts/demo/read.c" -o read_c -L c/lib -lspanlog -Wl,-rpath,"$work/c/lib"
./read_c shared lines >by_c
has_lines by_c C
show verify --root shared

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

cd "$tree"
SPANLOG=$spanlog FIRST_STEP=$((step + 1)) scripts/demo/replication.sh

printf '\n%sEnd of the demo.%s README.md has the next steps.\n' "$bold" "$off"
