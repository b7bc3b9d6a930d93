#!/usr/bin/env bash
# A training goes on after nexus down and nexus up, from what the aggregators saved. In the end the parameters have
# the same bits as without an interruption.
. "$(dirname "$0")/lib.sh"
start_cluster --masters 1 --workers 2 --sites 1 >/dev/null

# The ranks end only when the file "end" exists.
cat >"$work/job.yaml" <<YAML
name: steps
command: [sh, -c, "$build/tests/stepper 50000 600 5 && until [ -e $work/end ]; do sleep 0.1; done"]
gang: {min: 3}
resources: {cpu: 0.1}
aggregation: {shards: 2, chunk_size: 16KiB, momentum: 0.9, learning_rate: 0.01, exact: true}
YAML
logs() { "$nexus" job logs "$1" 2>/dev/null; }
is() { [ "$(phase "$1")" = "$2" ]; }
version() { "$nexus" job metrics "$1" --name version --json | field value | cut -d. -f1; }
reached() { [ "$(version "$1")" -ge "$2" ]; }
hashes() { logs "$1" | grep -oE 'hash [0-9a-f]{16}' | sort -u; }

touch "$work/end"
whole=$("$nexus" job submit "$work/job.yaml" --wait 2>&1 | tee "$work/said" | grep -oE 'steps-[0-9]+' | head -1)
grep -qE "step [0-9]+   version [0-9]+" "$work/said" || fail "the progress has no metric: $(cat "$work/said")"
expected=$(hashes "$whole")
[ "$(wc -l <<<"$expected")" = 1 ] && [ -n "$expected" ] || fail "the ranks of $whole differ: $expected"

rm "$work/end"
job=$("$nexus" job submit "$work/job.yaml")
for version in 100 250 400; do
    until_true 60 "$job at version $version" reached "$job" $version
    "$nexus" down >/dev/null
    start_cluster >/dev/null
done
touch "$work/end"
until_true 60 "$job succeeds" is "$job" succeeded
found=$(hashes "$job")
[ "$found" = "$expected" ] || fail "expected $expected, found $found: $(logs "$job")"
at=$(logs "$job" | grep -oE 'version [0-9]+' | sort -u)
[ "${at#version }" -ge 400 ] || fail "the training did not go on: the last attempt began at $at"

# Nothing is left of jobs that have ended.
until_true 30 "saved states are deleted" sh -c "! ls $dir/w*/aggregators/* 2>/dev/null | grep -q ."
