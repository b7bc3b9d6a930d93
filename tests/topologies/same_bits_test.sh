#!/usr/bin/env bash
# Failures do not change the result of a training: workers with aggregators and ranks and the leading master are killed,
# a worker is drained, and the cluster is stopped and started. In the end the parameters have the same bits as
# without a failure.
. "$(dirname "$0")/lib.sh"
start_cluster --masters 3 --workers 4 --sites 1 >/dev/null

# The ranks are slow until the file "fast" exists. One worker has two ranks, one has the third, and each has at
# least one aggregator.
cat >"$work/job.yaml" <<YAML
name: steps
command: [$build/tests/stepper, "4000", "1000", "30", $work/fast]
gang: {min: 3}
resources: {cpu: 0.75}
placement: pack
aggregation: {shards: 4, chunk_size: 4KiB, optimizer: nesterov, learning_rate: 0.01, exact: true}
YAML
is() { [ "$(phase "$1")" = "$2" ]; }
hashes() { "$nexus" job logs "$1" 2>/dev/null | grep -oE 'hash [0-9a-f]{16}'; }

# hosts Ranks|Aggregators: the worker of each one that runs.
hosts() {
    "$nexus" job show "$job" --wide | awk -v want="$1" '
        /^[A-Z]/ { section = $1; sub (":", "", section) }
        section == want && $2 ~ /^(running|ready)$/ { print want == "Ranks" ? $5 : $4 }'
}
is_whole() { [ "$(hosts Ranks | wc -l)" = 3 ] && [ "$(hosts Aggregators | wc -l)" = 8 ]; }
version() { "$nexus" job metrics "$job" --name version --json | field value | cut -d. -f1; }
reached() { [ "$(version)" -ge "$1" ]; }
shown() { "$nexus" worker show "$1" --json | field "$2"; }
is_missed() { [ "$(shown "$1" state)" != active ] || [ "$(shown "$1" session)" != "$2" ]; }
# Until the masters miss the worker, the job seems whole, and metrics of earlier steps arrive.
kill_worker() {
    local session
    session=$(shown "$1" session)
    kill -9 "$(pid_of "$1")"
    until_true 30 "the masters miss $1" is_missed "$1" "$session"
}
# fault WHAT COMMAND...: runs the command while steps are made, and waits until the job has recovered.
fault() {
    local what=$1 before
    shift
    is "$job" running || fail "the training has ended before $what"
    "$@" >/dev/null
    before=$(version)
    until_true 60 "steps after $what" reached $((before + 20))
    until_true 60 "all ranks and aggregators after $what" is_whole
}

touch "$work/fast"
job=$("$nexus" job submit "$work/job.yaml")
until_succeeded 240 "$job"
matches=3 until_logged 30 'hash [0-9a-f]{16}' "$job"
expected=$(hashes "$job" | sort -u)
[ "$(wc -l <<<"$expected")" = 1 ] || fail "the ranks of $job differ: $expected"

rm "$work/fast"
job=$("$nexus" job submit "$work/job.yaml")
until_true 30 "$job is whole" is_whole
until_true 30 "the first steps" reached 10
aggregator=$(grep -vxFf <(hosts Ranks) <(hosts Aggregators) | head -1)
[ -n "$aggregator" ] || fail "no worker has only aggregators"
fault "the end of an aggregator" kill_worker "$aggregator"
both=$(grep -xFf <(hosts Ranks) <(hosts Aggregators) | head -1)
[ -n "$both" ] || fail "no worker has ranks and aggregators"
fault "the end of a worker" kill_worker "$both"
fault "the end of the leader" kill -9 "$(pid_of "$(leader)")"
drained=$(hosts Ranks | tail -1)
fault "a drain" "$nexus" worker drain "$drained"
"$nexus" worker undrain "$drained" >/dev/null
restart_cluster() { "$nexus" down && start_cluster; }
fault "a restart of the cluster" restart_cluster
touch "$work/fast"

until_succeeded 240 "$job"
matches=3 until_logged 30 'hash [0-9a-f]{16}' "$job"
found=$(hashes "$job" | sort -u)
[ "$found" = "$expected" ] || fail "expected $expected, found $found"
