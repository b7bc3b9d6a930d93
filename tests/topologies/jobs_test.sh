#!/usr/bin/env bash
# Jobs in a cluster: submit, output, failure, restart, stop, drain. The state is the same after the
# cluster was stopped and started again.
. "$(dirname "$0")/lib.sh"
start_cluster --masters 3 --workers 3 --sites 2

cat >"$work/hello.yaml" <<'YAML'
name: hello
command: [sh, -c, "echo rank $NEXUS_RANK of $NEXUS_WORLD_SIZE says hello"]
gang: {min: 3}
placement: spread
YAML
"$nexus" job submit "$work/hello.yaml" --wait >/dev/null
[ "$(phase hello-1)" = succeeded ] || fail "hello-1 has not succeeded"
for rank in 0 1 2; do
    expect 0 "^rank $rank of 3 says hello$" "$nexus" job logs hello-1 --rank $rank
done

# A rank fails twice and then succeeds: it is restarted twice on the same worker.
cat >"$work/flaky.yaml" <<YAML
name: flaky
command: [sh, -c, "echo attempt \$NEXUS_ATTEMPT; test \$NEXUS_ATTEMPT -ge 2"]
restart: {attempts: 3, delay: 50ms}
YAML
"$nexus" job submit "$work/flaky.yaml" --wait >/dev/null || fail "flaky-2 has not succeeded"
expect 0 "^attempt 2$" "$nexus" job logs flaky-2
expect 0 "^attempt 0$" "$nexus" job logs flaky-2 --attempt 0

# A rank always fails: after its last restart the job fails, and --wait exits with 1.
cat >"$work/broken.yaml" <<YAML
name: broken
command: [sh, -c, "exit 3"]
restart: {attempts: 1, delay: 50ms}
YAML
expect 1 "failed" "$nexus" job submit "$work/broken.yaml" --wait
expect 0 "exited with code 3" "$nexus" job show broken-3

# A command that does not exist.
printf 'name: nowhere\ncommand: [no-such-program]\nrestart: {attempts: 0}\n' >"$work/nowhere.yaml"
expect 1 "" "$nexus" job submit "$work/nowhere.yaml" --wait
expect 0 "no-such-program.*PATH" "$nexus" job show nowhere-4
expect 66 "rank 0 could not start on worker w.*no-such-program" "$nexus" job logs nowhere-4

# A long job is stopped, and none of its processes is left.
cat >"$work/long.yaml" <<YAML
name: long
command: [sh, -c, "sleep 987 & echo started; wait"]
stop: {grace: 2s}
gang: {min: 2}
placement: spread
YAML
"$nexus" job submit "$work/long.yaml" >/dev/null
until_logged 60 "^rank 1 \| started$" long-5
"$nexus" job stop long-5 >/dev/null
until_ended 60 long-5 cancelled
left_on() { [ -n "$(grep -sl "NEXUS_TASK_FILE=$dir/$1/" /proc/[0-9]*/environ)" ]; }
none_left_on() { ! left_on "$1"; }
until_true 60 "the end of all processes of long-5" none_left_on 'w[123]'

# A job that needs more than the workers have waits and shows the reason; then it is stopped.
printf 'name: huge\ncommand: ["true"]\ngang: {min: 64}\n' >"$work/huge.yaml"
expect 2 "" "$nexus" job submit "$work/huge.yaml" --wait --timeout 3
until_true 60 "the reason of huge-6" expect 0 "InsufficientCapacity" "$nexus" job show huge-6
"$nexus" job stop huge-6 >/dev/null

# Drain: the worker's task moves.
cat >"$work/mover.yaml" <<YAML
name: mover
command: [sh, -c, "trap 'exit 0' TERM; while :; do sleep 0.1; done"]
YAML
"$nexus" job submit "$work/mover.yaml" >/dev/null
runs_on() { "$nexus" job show mover-7 --json | grep -oE '"worker_name": ?"[^"]*"' | tail -1 | sed 's/.*"\([^"]*\)"$/\1/'; }
until_true 60 "mover-7 runs" sh -c "'$nexus' job show mover-7 --json | grep -q '\"phase\": *\"running\"'"
from=$(runs_on)
"$nexus" worker drain "$from" >/dev/null
moved() { [ "$(runs_on)" != "$from" ] && [ "$(phase mover-7)" = running ]; }
until_true 60 "mover-7 leaves $from" moved
"$nexus" worker undrain "$from" >/dev/null

# The cluster is stopped and started again: it still has the jobs, and the running one is restarted.
"$nexus" down >/dev/null
start_cluster --masters 3 --workers 3 --sites 2 >/dev/null
[ "$(phase hello-1)" = succeeded ] || fail "hello-1 is forgotten"
until_true 60 "mover-7 runs again" sh -c "'$nexus' job show mover-7 --json | grep -q '\"phase\": *\"running\"'"
"$nexus" job stop mover-7 >/dev/null

# Processes that leave the task's process group are stopped, too: when the task ends and when the worker dies.
cat >"$work/strays.yaml" <<YAML
name: strays
command: [sh, -c, "setsid sleep 98765 & sleep 98764 & echo started; sleep 98763"]
YAML
"$nexus" job submit "$work/strays.yaml" >/dev/null
until_logged 60 "^started$" strays-8
strays_on() { "$nexus" job show strays-8 --json | grep -oE '"worker_name": ?"[^"]*"' | tail -1 | sed 's/.*"\([^"]*\)"$/\1/'; }
on=$(strays_on)
"$nexus" worker drain "$on" >/dev/null
until_true 60 "nothing of strays-8 is left on $on" none_left_on "$on"
strays_moved() { [ "$(strays_on)" != "$on" ] && left_on "$(strays_on)"; }
until_true 60 "strays-8 leaves $on" strays_moved
"$nexus" worker undrain "$on" >/dev/null
on=$(strays_on)
supervisor=$(cat "$dir/supervisor.pid")
at_exit "kill -CONT $supervisor"
kill -STOP "$supervisor" # it would start the worker again, which may get the rank again
kill -9 "$(pid_of "$on")"
until_true 60 "nothing of strays-8 outlives $on" none_left_on "$on"
kill -CONT "$supervisor"
"$nexus" job stop strays-8 >/dev/null

# An empty job file is an error, and does not stop the master.
: >"$work/empty.yaml"
expect 65 "command: |name: " "$nexus" job submit "$work/empty.yaml"
expect 0 "3 of 3|alive" "$nexus" status
