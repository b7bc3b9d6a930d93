#!/usr/bin/env bash
# The only copies of a preempted job's aggregators leave a machine that the autoscaler removes. The job ends with the same bits.
# shellcheck source=tests/topologies/lib.sh
. "$(dirname "$0")/lib.sh"

example=$root/docs/examples/autoscale
export PATH=$build:$PATH MACHINES_DIR=$work/machines
cd "$work"
background=()
stop_machines() {
    local machine
    [ -z "${background[*]}" ] || { kill -KILL "${background[@]}"; wait "${background[@]}"; } 2>/dev/null
    for machine in "$MACHINES_DIR"/*; do
        [ ! -d "$machine" ] || NEXUS_MACHINE=${machine##*/} "$example/remove-worker"
    done
    [ "$status" = 0 ] || cat log
}
at_exit stop_machines
logged() { until_true 90 "$1" grep -qE -- "$1" log; }
is() { [ "$(phase "$1")" = "$2" ]; }

# A line with a variable runs in a shell.
cat >pools.yaml <<END
interval: 300ms
pools:
- name: pool
  site: site-1
  machine: {cpu: 1, memory: 1GiB}
  max: 1
  idle: 1s
  add: $example/add-worker --share $work --share $build
  remove: $example/remove-worker && echo \$NEXUS_MACHINE >removed
END
cat >steps.yaml <<END
name: steps
command: [$build/tests/stepper, "20000", "200", "600000", $work/hurry]
preemptible: true
stop: {grace: 100ms}
restart: {attempts: 0}
aggregation: {shards: 2, replicas: 1, chunk_size: 16KiB, momentum: 0.9, learning_rate: 0.01, exact: true}
END
printf 'name: urgent\ncommand: [sleep, "600"]\npriority: 1\n' >urgent.yaml

start_cluster --masters 1 --workers 1 --sites 1
"$nexus" worker drain w1
until_true 20 "the masters know quotas" "$nexus" user set admin --cpu 8
"$nexus" autoscale pools.yaml >log 2>&1 &
background+=($!)

echo "a job is preempted after its first step, and stays queued"
job=$("$nexus" job submit steps.yaml)
until_true 90 "a step" expect 0 version "$nexus" job metrics "$job"
urgent=$("$nexus" job submit urgent.yaml)
until_true 60 "the urgent job runs" is "$urgent" running
"$nexus" user set admin --cpu 0
"$nexus" job stop "$urgent"
logged "pool-.* stays: no other worker can take the aggregators of the preempted job $job"

echo "another worker appears"
"$nexus" worker undrain w1
logged 'draining: it only has aggregators of preempted jobs'
logged 'removed: '
expect 0 '^pool-' cat removed
expect 0 'has aggregation.replicas: 2 from now on' "$nexus" events --tail 1000

echo "a drain of the last worker says why it waits"
"$nexus" worker drain w1 --wait >>log 2>&1 &
background+=($!)
logged "w1 waits for 0 ranks and 2 aggregators .* no other worker can take the aggregators of the preempted job $job"
"$nexus" worker undrain w1

echo "the job continues"
touch hurry
"$nexus" user set admin --cpu 8
"$nexus" job watch "$job"
expect 0 '^version 1$' "$nexus" job logs "$job"
plain=$("$nexus" job submit steps.yaml)
"$nexus" job watch "$plain"
expect 0 "^$("$nexus" job logs "$plain" | grep hash)\$" "$nexus" job logs "$job"
