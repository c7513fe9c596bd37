#!/usr/bin/env bash
# The first part of the demo: one log on three disks of unequal size. Imports a log file, reads,
# queries and follows it, kills a writer, and fills the disks past all three thresholds.

# In a namespace of its own, any user can mount small file systems.
if [ "$(id -u)" != 0 ] && unshare --map-root-user --mount true 2>/dev/null; then
    exec unshare --map-root-user --mount "$0"
fi
source "$(dirname "$0")/prepare.sh"

mkdir small medium large
for pair in small:6 medium:12 large:24; do
    dir=$work/${pair%:*}
    if mount -t tmpfs -o "size=${pair#*:}m" spanlog-demo "$dir" 2>/dev/null; then mounted+=("$dir"); fi
done
kind='file systems of 6, 12 and 24 MiB'
[ ${#mounted[@]} -eq 3 ] || kind='all on one disk, because this user cannot mount file systems'
store=(--root root)

say "One log in three directories: $kind"
echo "   importing $lines lines of $input; tags from column 3, keys from column 4"
"$spanlog" init "${store[@]}" --directory small --directory medium --directory large --segment-size 256KiB >/dev/null
show append "${store[@]}" --topic packages --queues 4 --tag-column 3 --key-column 4 --lines lines --summary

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
show read "${store[@]}" --topic packages --count 3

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
"$spanlog" read "${store[@]}" --topic packages --since "$from" --json >timed
last=$(grep -c "\"stored_ms\":$from[,}]" timed) || true
[ "$last" -gt 0 ] && [ "$last" -eq "$(wc -l <timed)" ] || fail 'reading by time returned other messages'
well "time: the $last messages of the last millisecond, found by binary search: spanlog read --since $from"
"$spanlog" read "${store[@]}" --topic packages --last 1 --follow --bodies >followed 2>/dev/null &
running=$!
wait_for 1 followed || fail 'spanlog read printed nothing'
"$spanlog" append "${store[@]}" --topic packages 'a new line' --summary >/dev/null
wait_for 2 followed || fail 'spanlog read did not print the new message'
end_running
[ "$(tail -n 1 followed)" = 'a new line' ] || fail 'spanlog read printed another message'
well 'a second process received a new message: spanlog read --follow'

say 'Where the messages are stored'
show inspect "${store[@]}"

say 'Verify the store and draw a map of it'
show verify "${store[@]}"
"$spanlog" inspect map "${store[@]}" >"$work/map.html"
grep -q '</html>' "$work/map.html" || fail 'the map is incomplete'
well "$(wc -c <"$work/map.html") bytes of HTML without scripts: spanlog inspect map --root ... >map.html"

say 'Kill a process while it appends'
# The events fit on the disks, and the pipe stays open, so that the process does not end by itself.
seq 1 20000 | sed 's/^/event /' >"$work/events"
mkfifo "$work/feed"
"$spanlog" append "${store[@]}" --topic events --lines --receipts --no-color <"$work/feed" >"$work/acks" 2>/dev/null &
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
show recover "${store[@]}" --apply
"$spanlog" read "${store[@]}" --topic events --queue 0 --bodies >"$work/survivors"
survivors=$(wc -l <"$work/survivors")
[ "$survivors" -ge "$acknowledged" ] || fail "only $survivors of $acknowledged acknowledged messages survived"
head -n "$survivors" "$work/events" | cmp -s - "$work/survivors" || fail 'the messages differ'
well "$survivors messages survived: all $acknowledged acknowledged ones, in order, with identical bytes"

if [ ${#mounted[@]} -ne 3 ]; then
    say 'The thresholds need small disks: run the demo as root to see them'
    show disks "${store[@]}"
    exit
fi

# About one segment for each disk, so that no disk passes two thresholds at once.
awk '{ line[NR] = $0 } END { for (n = 0; n < 4000 && bytes < 200000; n++) {
    print text = line[n % NR + 1]; bytes += length(text) } }' lines >filling
rounds=0
# fill OPTION...: appends the filling, with the errors in the file `errors`.
fill() {
    [ $((rounds += 1)) -le 1000 ] || fail 'the disks do not fill up'
    "$spanlog" append "${store[@]}" --topic packages --queues 4 --lines filling --summary "$@" >/dev/null 2>errors
}
# reports TEXT OPTION...: succeeds if the JSON report of the disks contains TEXT.
reports() { [[ $("$spanlog" disks "${store[@]}" --json "${@:2}" 2>/dev/null) = *"$1"* ]]; }
# has_pressure LEVEL: succeeds if a directory has this pressure. The root is on a disk of the host.
has_pressure() {
    local report
    report=$("$spanlog" disks "${store[@]}" --json 2>/dev/null)
    [[ ${report%%'"root_disk"'*} = *"\"pressure\":\"$1\""* ]]
}
segments_on() { find "$1" -name '[0-9]*' | wc -l; }

say 'Threshold clean, 75 %: above it, expired segments are deleted at once'
expiry=(--retention 1s --delete-hours never)
show config "${store[@]}" "${expiry[@]}"
sleep 1
reports '"reason":"kept_no_pressure"' || fail 'an expired segment is not kept'
well "with ${expiry[*]}, expired segments are kept while the disks have space"
"$spanlog" config "${store[@]}" --retention 72h >/dev/null
until has_pressure clean; do fill || fail "$(cat errors)"; done
"$spanlog" config "${store[@]}" --retention 1s --clean-interval 100ms >/dev/null
show disks "${store[@]}"
: >cleaning
# A writer deletes segments in the background. This one waits for input that never comes.
"$spanlog" append "${store[@]}" --topic packages --lines -v <>feed 2>cleaning &
running=$!
deadline=$((SECONDS + 300))
while has_pressure clean || ! grep -q 'deleted: expired' cleaning; do
    kill -0 "$running" && [ $SECONDS -lt $deadline ] || fail "no segment was deleted: $(cat cleaning)"
    sleep 0.1
done
end_running
show config "${store[@]}" --retention 72h --clean-interval 10s
grep -m 2 'deleted: expired' cleaning | indent
well 'a running writer deleted the oldest segments, and all disks are below 75 % again'

say 'Threshold force, 85 %: a disk above it gets no new segments'
until has_pressure force; do fill || fail "$(cat errors)"; done
on_small=$(segments_on small)
on_large=$(segments_on large)
while [ "$(segments_on large)" -lt $((on_large + 5)) ]; do fill || fail "$(cat errors)"; done
show disks "${store[@]}"
[ "$(segments_on small)" -eq "$on_small" ] || fail 'the small disk got another segment'
well "the large disk got $(($(segments_on large) - on_large)) more segments, and the small disk none"

say 'Threshold refuse, 90 %: if all disks are above it, appends fail and reads continue'
show config "${store[@]}" --forced-clean=false
while fill --json; do :; done
grep -q '"kind":"full"' errors || fail "$(cat errors)"
status=0
"$spanlog" disks "${store[@]}" >report 2>/dev/null || status=$?
indent <report | sed 's/: small:.*//'
[ $status = 5 ] || fail "spanlog disks exits with $status"
well 'the append failed with the error kind "full"'
[ "$("$spanlog" read "${store[@]}" --topic packages --count 100 --bodies 2>/dev/null | wc -l)" -ge 100 ] || fail 'reads fail'
well 'reads continue'
show config "${store[@]}" --forced-clean
echo "   \$ spanlog clean ${store[*]} --apply"
"$spanlog" clean "${store[@]}" --apply 2>/dev/null | grep -v ' kept: ' | indent
"$spanlog" append "${store[@]}" --topic packages 'one more line' --summary >/dev/null 2>errors || fail "$(cat errors)"
well 'by default, the oldest segments are deleted if all disks are above force; appends continue'

say 'Remove the store'
show destroy "${store[@]}" --apply
