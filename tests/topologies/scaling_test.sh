#!/usr/bin/env bash
# nexus scaling follows the queue, and a drain lets jobs finish until a deadline that the masters keep.
# shellcheck source=tests/topologies/lib.sh
. "$(dirname "$0")/lib.sh"
start_cluster --masters 3 --workers 2

# submit NAME [LINE]: the job runs until the file $work/NAME exists.
submit() {
    printf 'name: %s\ncommand: "until [ -e %s ]; do sleep 0.2; done"\n%s\n' "$1" "$work/$1" "${2:-}" >"$work/job.yaml"
    "$nexus" job submit "$work/job.yaml" >/dev/null
}
runs() { [ "$("$nexus" worker show "$1" --json | field tasks)" = "$2" ]; }

until_true 60 "two idle workers" expect 0 "w2 .* active" "$nexus" scaling
expect 0 "No job waits for workers" "$nexus" scaling
until_followed 60 "0 jobs wait for workers; 2 workers are idle" events --topic scaling
# The second worker may become idle in an event of its own, so the job need not be the next change.
follow() {
    local _
    "$nexus" api get-scaling >"$work/changed"
    for _ in 1 2 3 4; do
        ! grep -q '"oldest_job"' "$work/changed" || return 0
        index=$(field index <"$work/changed")
        "$nexus" api get-scaling --index "$index" --wait 30s >"$work/changed"
    done
}
follow &
waiter=$!
submit large "resources: {gpus: 4}"
wait "$waiter"
grep -q '"oldest_job": "large-1"' "$work/changed" || fail "the wait has ended with $(cat "$work/changed")"
until_true 60 "the demand" expect 0 "1 +1 +1 +1 +- +4 .* large-1" "$nexus" scaling
"$nexus" job stop large-1 >/dev/null

expect 64 "add --wait" "$nexus" worker drain w1 --deadline 1h
expect 65 "add wait" "$nexus" api drain-worker w1 --deadline 1h
expect 0 "w2 is drained" "$nexus" worker drain w2 --wait

# A job finishes where it is.
submit short
until_true 60 "the short job" runs w1 1
"$nexus" worker drain w1 --wait >"$work/drain" 2>&1 &
drain=$!
until_true 60 "what the drain waits for" grep -q "1 rank and 0 aggregators of short-2; there is no deadline" "$work/drain"
touch "$work/short"
wait "$drain"
[ "$(phase short-2)" = succeeded ] || fail "the drain has ended before its job: $(cat "$work/drain")"

# Undrain ends the command.
"$nexus" worker undrain w1 >/dev/null
submit long
until_true 60 "the long job" runs w1 1
expect 75 "ended by nexus worker undrain" "$nexus" worker drain w1 --wait --deadline 1h &
drain=$!
until_true 60 "the second drain" expect 0 "moves to other workers" "$nexus" worker show w1
"$nexus" worker undrain w1 >/dev/null
wait "$drain"

# The deadline needs neither the command nor the leader.
"$nexus" worker undrain w2 >/dev/null
leader=$(pid_of "$(leader)")
"$nexus" api drain-worker w1 --wait --deadline 3s --reason "new disk" >/dev/null
kill -9 "$leader"
until_true 90 "the move" runs w2 1
expect 0 "worker w1: new disk" "$nexus" job show long-3
until_true 60 "the drained worker" expect 0 "w1 .* draining" "$nexus" scaling
