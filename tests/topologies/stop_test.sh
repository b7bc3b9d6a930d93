#!/usr/bin/env bash
# Tasks are stopped with all their processes and get time to save: by nexus job stop, when the worker stops, and
# by nexus down. If a worker is killed, no process is left. A worker that is process 1 reaps zombies. If
# the disk is full, nexus job logs reports that output is missing.
. "$(dirname "$0")/lib.sh"
start_cluster --masters 1 --workers 2 --sites 1 >/dev/null

# The task's first process is a shell, which ends at once. The program saves for a second, and so does a daemon.
cat >"$work/save.sh" <<'SH'
setsid sh -c 'trap "sleep 1; echo daemon >>saved; exit" TERM; touch daemon.$$; while :; do sleep 0.1; done' &
trap 'sleep 1; echo program >>saved; exit' TERM
until ls daemon.* >/dev/null 2>&1; do sleep 0.1; done
touch ready
while :; do sleep 0.1; done
SH
cat >"$work/save.yaml" <<YAML
name: save
command: [sh, -c, "sh $work/save.sh; echo over"]
workdir: $work
stop: {grace: 20s}
YAML
begin() {
    rm -f "$work"/ready "$work"/daemon.* "$work"/saved
    job=$("$nexus" job submit "$work/save.yaml")
    until_true 20 "$job runs" test -e "$work/ready"
}
expect_saved() { [ "$(sort "$work/saved" | tr '\n' ' ')" = "daemon program " ] || fail "$1: it had no time to save"; }
is() { [ "$(phase "$1")" = "$2" ]; }
runs_on() { "$nexus" job show "$job" --json | grep -oE '"worker_name": ?"[^"]*"' | tail -1 | sed 's/.*"\([^"]*\)"$/\1/'; }
nothing_left() { ! pgrep -f "[s]h $work/save.sh|daemon\\.\\$\\$" >/dev/null; }

begin
"$nexus" job stop "$job" >/dev/null
until_ended 20 "$job" cancelled
expect_saved "job stop"

# A worker that is terminated waits for its tasks. What it ran goes on elsewhere.
begin
from=$(runs_on)
rm "$work/ready" "$work"/daemon.*
kill -TERM "$(pid_of "$from")"
until_true 20 "$job goes on" test -e "$work/ready"
expect_saved "SIGTERM to the worker"

# So does the whole cluster.
rm "$work/saved"
expect 0 "stopped" "$nexus" down
expect_saved "nexus down"

# A worker that is killed takes all processes of its tasks along.
start_cluster >/dev/null
until_true 20 "$job runs again" is "$job" running
"$nexus" job stop "$job" >/dev/null
until_ended 20 "$job" cancelled
begin
! nothing_left || fail "this test does not find the processes of a task"
kill -STOP "$(cat "$dir/supervisor.pid")"
kill -KILL "$(pid_of "$(runs_on)")"
until_true 20 "no process of $job is left" nothing_left
kill -CONT "$(cat "$dir/supervisor.pid")"
"$nexus" job stop "$job" >/dev/null

# Somebody who doesn't want to wait asks twice.
cat >"$work/stubborn.yaml" <<YAML
name: stubborn
command: [sh, -c, "trap ': >$work/asked' TERM; touch $work/stubborn; while :; do sleep 0.1; done"]
stop: {grace: 10m}
YAML
stubborn=$("$nexus" job submit "$work/stubborn.yaml")
until_true 30 "stubborn runs" test -e "$work/stubborn"
"$nexus" down >"$work/down" &
until_true 20 "nexus down says what it waits for" grep -q "Waiting for the tasks of w" "$work/down"
until_true 20 "the first signal" test -e "$work/asked" # two pending signals count as one
expect 0 "stopped" "$nexus" down
wait $!

# Containers.
container=(unshare --user --map-root-user --mount --pid --fork --kill-child --mount-proc)
"${container[@]}" true 2>/dev/null || { echo "no user namespaces: the rest is skipped"; exit 0; }
start_cluster >/dev/null
# The supervisor has another number there. Whoever has its number must not be signalled.
expect 77 "in the container and as the user that started the cluster" "${container[@]}" "$nexus" down
sleep 100 &
other=$!
supervisor=$(cat "$dir/supervisor.pid")
echo $other >"$dir/supervisor.pid"
expect 77 "this user cannot signal its supervisor" "$nexus" down
kill $other || fail "nexus down has signalled a process that is not the supervisor"
echo "$supervisor" >"$dir/supervisor.pid"
"$nexus" job stop "$stubborn" >/dev/null
kill -STOP "$(cat "$dir/supervisor.pid")"
for worker in w1 w2; do kill -KILL "$(pid_of $worker)"; done
flock "$dir/w1/node.lock" true
mkdir -p "$dir/w1/logs"
"${container[@]}" sh -c "
    mount -t tmpfs -o size=64k none '$dir/w1/logs' && head -c 1M /dev/zero >'$dir/w1/logs/fill' 2>/dev/null
    exec '$nexus' worker --config '$dir/w1/worker.yaml'" >"$work/container" 2>&1 &
container=$!
cat >"$work/orphans.yaml" <<YAML
name: orphans
command: [sh, -c, "sleep 0.1 & echo lost; touch $work/orphans; until [ -e $work/end ]; do sleep 0.1; done"]
YAML
job=$("$nexus" job submit "$work/orphans.yaml")
until_true 60 "$job runs" test -e "$work/orphans"
first=$(pgrep -P "$container")
# As docker exec does: whoever is left behind belongs to process 1 of the container.
nsenter --target "$first" --user --preserve-credentials --pid --mount sh -c 'sleep 0.1 & sleep 0.1 &'
reaped() { ! ps --ppid "$first" -o stat=,comm= | grep -E '^Z| (sh|sleep)$'; }
touch "$work/end"
until_succeeded 30 "$job"
until_true 30 "no zombie is left" reaped
expect 0 "^\[nexus: 5 bytes are missing here\]$" "$nexus" job logs "$job"

# Its signals are passed on.
kill -TERM "$first"
wait "$container" || fail "a worker that is process 1 ends with $?: $(tail -n 3 "$work/container")"
kill -CONT "$(cat "$dir/supervisor.pid")"
