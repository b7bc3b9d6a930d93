#!/usr/bin/env bash
# Ephemeral workers: many join with one token, and each way to end leaves nothing in the cluster or on the disk.
# shellcheck source=tests/topologies/lib.sh
. "$(dirname "$0")/lib.sh"

start_cluster --masters 1 --workers 0 >/dev/null
NEXUS_JOIN_TOKEN=$("$nexus" worker token --uses 100 2>/dev/null)
export NEXUS_JOIN_TOKEN
pool=$work/pool
mkdir -p "$dir/ephemeral" "$pool/foreign"
# shellcheck disable=SC2016
at_exit 'kill -9 $(jobs -p) 2>/dev/null; wait'

start() { "$nexus" worker --dir "$pool" --cpu 1 "$@" >>"$dir/ephemeral/node.log" 2>&1 & }
has_workers() { [ "$("$nexus" worker list 2>/dev/null | grep -c "${2:- active  *yes }")" = "$1" ]; }
expect_no_trace() {
    expect 0 "has no workers" "$nexus" worker list
    [ "$(ls -A "$pool")" = foreign ] || fail "left over: $(ls -A "$pool")"
}
submit() {
    printf '%s\n' "name: $1" "outputs: ['res*']" "stop: {grace: 60s}" "restart: {attempts: 0}" \
        "command: [sh, -c, '$2']" >"$work/job.yaml"
    "$nexus" job submit "$work/job.yaml" --json | field id
}

echo "== five at once, which all get SIGTERM"
pids=()
for _ in 1 2 3 4 5; do
    start --ephemeral
    pids+=($!)
done
until_true 60 "five workers" has_workers 5 "^$(hostname -s)-[0-9a-f]\{8\} .* active  *yes "
kill "${pids[@]}"
for pid in "${pids[@]}"; do wait "$pid"; done
expect_no_trace

echo "== a rank moves without an attempt, and its last words stay"
start --ephemeral --name first
first=$!
job=$(submit moves "trap \"echo last words | tee rest; exit 1\" TERM; echo runs; until [ -e $work/end ]; do sleep 0.1; done; echo 42 >result")
until_logged 60 runs "$job"
"$nexus" worker restart first
kill $first
wait $first
expect_no_trace
expect 0 "last words" "$nexus" job logs "$job"

echo "== it ends when it is idle, and its outputs stay"
touch "$work/end"
start --idle 5s
wait $!
expect_no_trace
[ "$(phase "$job")" = succeeded ] || fail "$("$nexus" job show "$job")"
(cd "$work" && "$nexus" job fetch "$job")
expect 0 '^42$' cat "$work/$job/rank-0/result"
expect 0 '^last words$' cat "$work/$job/rank-0/rest"

echo "== a rank that is signalled before its worker has not succeeded; a terminal closes"
start --ephemeral
job=$(submit signalled "trap \"exit 0\" TERM; echo \$PPID \$\$ >$work/pids; echo runs; while :; do sleep 0.1; done")
until_logged 60 runs "$job"
read -r shim rank <"$work/pids"
kill "$shim" "$rank"
until_true 60 "the end of the rank" test ! -e "/proc/$rank"
kill -HUP $!
wait $!
expect_no_trace
expect 0 '^ *0  *waiting ' "$nexus" job show "$job"
"$nexus" job stop "$job"

echo "== it leaves before its lifetime ends"
start --lifetime 6s
wait $!
expect_no_trace

echo "== the next worker deletes what a killed one has left, and takes its name"
start --ephemeral --name killed
until_true 60 "the worker" has_workers 1
expect 73 "needs a new directory" "$nexus" worker --dir "$pool" --ephemeral --name killed
kill -9 $!
wait $! || true
start --idle 1s --name killed
wait $!
expect_no_trace

echo "== outputs that the masters lack are not deleted"
start --ephemeral --name keeper
keeper=$!
until_true 60 "the worker" has_workers 1
sed -i '/^files:/,/^[a-z]/{/^files:/d;/^ /d}' "$pool/keeper/worker.yaml"
echo 'files: {outputs: 0}' >>"$pool/keeper/worker.yaml"
"$nexus" worker restart keeper
job=$(submit keeps 'echo 43 >result')
"$nexus" job watch "$job" >/dev/null 2>&1 || true
kill $keeper
wait $keeper
expect 0 "the masters lack some outputs" cat "$dir/ephemeral/node.log"
expect 0 '^43$' cat "$pool/keeper/tasks/$job.0/result"
rm -r "$pool/keeper"

echo "== errors leave nothing"
expect 66 "expected a join token" "$nexus" worker --dir "$pool" --ephemeral --token nothing
expect 65 "choose one of them" "$nexus" worker --dir "$pool" --idle 1m --service
expect_no_trace

echo "== without masters, it ends all the same"
start --ephemeral
until_true 60 "the worker" has_workers 1
"$nexus" down --dir "$dir"
kill $!
wait $!
[ "$(ls -A "$pool")" = foreign ] || fail "left over: $(ls -A "$pool")"
