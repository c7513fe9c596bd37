# The beginning of each part of the demo: changes to a temporary directory, which is removed at the
# end, and writes the input to its file `lines`. `cargo xtask demo` builds spanlog and runs the parts.
#
# SPANLOG   path of the command
# INPUT     a text file to use instead of the package log
set -euo pipefail
demo=$(cd "$(dirname "$0")" && pwd)
spanlog=${SPANLOG:?run the demo with make demo}
# Makes every tool sort, cut and compare bytes: log files may have any encoding.
export LC_ALL=C

if [ -t 1 ] && [ -z "${NO_COLOR:-}" ]; then bold=$'\e[1m' good=$'\e[32m' bad=$'\e[31m' off=$'\e[0m'; else bold='' good='' bad='' off=''; fi
say() { printf '\n%s%s%s\n' "$bold" "$1" "$off"; }
# Also removes the temporary directory from paths, and narrows the heading of their column.
indent() { sed "s|$work/\([a-z]*\)  |\1     |; s|$work/||g; s/directory \{$((${#work} - 2))\}/directory/; s/total \{$((${#work} - 2))\}/total/; s/^/     /"; }
show() { printf '   $ spanlog %s\n' "$*"; "$spanlog" "$@" | indent; }
well() { printf '   %sok%s %s\n' "$good" "$off" "$1"; }
fail() { printf '   %sFAILED%s %s\n' "$bad" "$off" "$1"; exit 1; }

input=${INPUT:+$(realpath "$INPUT")}
for candidate in /var/log/dpkg.log /var/log/dpkg.log.1 /var/lib/dpkg/status; do
    [ -n "$input" ] && break
    if [ -s "$candidate" ]; then input=$candidate; fi
done
[ -s "$input" ] || fail "${input:-no log file found}: nothing to import; choose a text file with INPUT=FILE"

work=$(mktemp -d "${TMPDIR:-/tmp}/spanlog-demo.XXXXXX")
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
# Of a large file, a part is enough.
grep -av '^[[:space:]]*$' "$input" | tr -d '\000\001\002\r' | cut -c1-2000 | head -n 20000 | head -c 1500000 >"$work/lines" || true
lines=$(wc -l <"$work/lines")
[ "$lines" -gt 0 ] || fail "$input has no lines of text"
cd "$work"
