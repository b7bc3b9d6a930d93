# What the topology tests share: a cluster of real processes in a directory of its own.
#   . lib.sh; start_cluster [OPTIONS of nexus up]
# $1 is the build directory. At exit, everything is stopped and removed.
set -euo pipefail

build=$(cd "$1" && pwd)
nexus=$build/nexus
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
work=$(mktemp -d "${TMPDIR:-/tmp}/nexus-test-XXXXXX")
dir=$work/cluster
export NEXUS_DIR=$dir NO_COLOR=1
export USER_CACHE_HOME=${USER_CACHE_HOME:-${XDG_CACHE_HOME:-~/.cache}} XDG_CACHE_HOME=$work/user-cache
unset NEXUS_API_ENDPOINT LOOMOS_API_ENDPOINT

# at_exit COMMAND: runs this text when the test ends, the latest one first. It may fail, and $status is the exit
# status. A test sets no trap of its own: that could lose the status, and the test could then not fail.
exit_commands=()
at_exit() { exit_commands=("$1" "${exit_commands[@]}"); }

finish() {
    local status=$? exit_command
    set +eu
    trap - ERR
    for exit_command in "${exit_commands[@]}"; do eval "$exit_command"; done
    if [ $status != 0 ] && [ $status != 77 ]; then
        for log in "$dir"/*/node.log "$dir"/supervisor.log; do
            [ -s "$log" ] && { echo "--- $log"; tail -25 "$log"; }
        done
    fi
    pkill -CONT --pidfile "$dir/supervisor.pid" 2>/dev/null # nexus down would wait for a paused supervisor
    "$nexus" down --dir "$dir" >/dev/null 2>&1
    rm -rf "$work"
    exit $status
}
trap finish EXIT
trap 'echo "FAILED: line $LINENO: $BASH_COMMAND" >&2' ERR

fail() { echo "FAILED: $*" >&2; exit 1; }

# expect STATUS TEXT COMMAND...: the command exits with that status, and its output or its errors match that
# text (extended regular expression).
expect() {
    local status=$1 text=$2 got=0 output
    shift 2
    output=$("$@" 2>&1) || got=$?
    [ "$got" = "$status" ] || fail "$*: exit status $got, expected $status: $output"
    grep -qE -- "$text" <<<"$output" || fail "$*: expected \"$text\", got: $output"
}

# until_true SECONDS WHAT COMMAND...: repeats the command until it succeeds. It runs in a subshell: a
# failed expect must not end the test. The last try shows its output.
until_true() {
    local end=$((SECONDS + $1)) what=$2 tries=0
    shift 2
    until ("$@") >/dev/null 2>&1; do
        if [ $SECONDS -ge $end ]; then
            ("$@") >&2 || fail "waited in vain for: $what"
            return 0
        fi
        # Twelve tests wait at once, and each call of nexus takes 10 to 30 ms of processor time, most of it to load libraries.
        if ((++tries <= 5)); then sleep 0.1; elif ((tries <= 20)); then sleep 0.4; else sleep 1; fi
    done
}

# The next waits start nexus once. With `nexus_as=WORD` before them, they run that program or function instead of $nexus.

# until_ended SECONDS JOB succeeded|failed|cancelled: fails at once if the job ends in another way.
until_ended() {
    local -A statuses=([succeeded]=0 [failed]=1 [cancelled]=3)
    expect "${statuses[$3]}" "" "${nexus_as:-$nexus}" job watch "$2" --timeout "$1"
}
until_succeeded() { until_ended "$1" "$2" succeeded; }

# until_logged SECONDS TEXT JOB [OPTION...]: a line of the job's output matches the text. With `matches=N`, N lines do.
until_logged() { until_followed "$1" "$2" job logs "${@:3}"; }
# until_event SECONDS TEXT: one of the last 20 events, or a later one, matches the text.
until_event() { until_followed "$1" "$2" events; }

# until_followed SECONDS TEXT ARGUMENT...: runs nexus with these arguments and --follow, until a line matches the text.
# If nexus ends before, as it may during an election, it starts again. The subshell keeps the test's $!.
until_followed() (
    local end=$((SECONDS + $1)) left=$1 wanted=${matches:-1} lines follower found output
    while [ "$left" -gt 0 ]; do
        exec {lines}< <("${nexus_as:-$nexus}" "${@:3}" --follow 2>/dev/null </dev/null || true)
        follower=$!
        found=$(timeout --foreground "$left" grep -caE -m "$wanted" -- "$2" <&"$lines" || true)
        kill_tree "$follower"
        exec {lines}<&-
        [ "$found" != "$wanted" ] || return 0
        sleep 0.4
        left=$((end - SECONDS))
    done
    output=$("${nexus_as:-$nexus}" "${@:3}" 2>&1) || fail "${*:3}: $output"
    [ "$(grep -caE -- "$2" <<<"$output")" -ge "$wanted" ] || fail "${*:3}: expected \"$2\" in $wanted lines, got: $output"
)
# kill_tree PID: a function in the background is a shell, and its programs would outlive it.
kill_tree() {
    local child
    for child in $(pgrep --parent "$1" || true); do kill_tree "$child"; done
    kill "$1" 2>/dev/null || true
}

# Python cannot load a library that was built with a sanitizer.
python_loads_library() { [[ $(ldd "$build/nexus") != *san.so* ]]; }

start_cluster() { "$nexus" up --dir "$dir" --port 0 --detach "$@"; }

# Prints the first value of a field in a JSON document on standard input.
field() { grep -oE "\"$1\": ?(\"[^\"]*\"|-?[0-9.]+|true|false)" | head -1 | sed -E 's/^"[^"]*": ?//; s/"//g'; }
# During an election, nexus status names no leader, or fails.
leader() {
    local name end=$((SECONDS + 60))
    until name=$("$nexus" status --json | field leader) && [ -n "$name" ]; do
        [ $SECONDS -lt $end ] || fail "waited in vain for: a leader"
        sleep 0.1
    done
    echo "$name"
}
phase() { "$nexus" job show "$1" --json | field phase; }
pid_of() { cat "$dir/$1/node.lock"; }

# A running node renames and deletes files, and cp and find fail if one vanishes under them.

# while_paused NODE COMMAND...: runs the command while the node stands still. A signal reaches its threads one by one.
while_paused() {
    local pid result=0
    pid=$(pid_of "$1")
    kill -STOP "$pid"
    until_true 60 "$1 stands still" has_stopped "$pid"
    "${@:2}" || result=$?
    kill -CONT "$pid"
    return $result
}
has_stopped() { awk '/^State:/ && $2 !~ /[TtZX]/ { exit 1 }' /proc/"$1"/task/*/status; }

# find_live ARGUMENT...: prints the result of the first find that has no error. -ignore_readdir_race misses folders.
find_live() {
    local found
    for _ in {1..20}; do
        found=$(find "$@" 2>/dev/null) || continue
        [ -z "$found" ] || echo "$found"
        return 0
    done
    find "$@"
}
