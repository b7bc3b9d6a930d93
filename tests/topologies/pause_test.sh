#!/usr/bin/env bash
# The owner of a machine pauses its worker, and chooses whose jobs it runs. consent_test has the rules.
# shellcheck source=tests/topologies/lib.sh
. "$(dirname "$0")/lib.sh"

start_cluster --masters 1 --workers 0 >/dev/null
own=$work/home/.local/share/nexus/lent
mkdir -p "$dir/lent"
# shellcheck disable=SC2016
at_exit 'kill -CONT "$(pid_of m1)"; kill -9 $(jobs -p) 2>/dev/null; wait'

start() { "$nexus" worker --name lent --dir "$own" --cpu 1 >>"$dir/lent/node.log" 2>&1 & }
as_owner() { env -i HOME="$work/home" "$nexus" worker "$@"; }
await_job() { until_true 60 "$1" expect 0 "$1" "$nexus" job show "$job" --json; }
await_runs() { until_true 60 "runs: $1" expect 0 "^$1\$" cat "$work/runs"; }
cat >"$work/job.yaml" <<EOF
name: guest
restart: {attempts: 0}
constraints: {workers: [lent]}
command: [sh, -c, 'trap "printf - >>$work/runs; exit 1" TERM; printf + >>$work/runs; sleep 600 & wait']
EOF

expect 65 'there is no worker "lent"' "$nexus" job submit "$work/job.yaml"
start
until_true 60 "the worker" expect 0 "lent .* active" "$nexus" worker list
as_owner pause
job=$("$nexus" job submit "$work/job.yaml" --json | field id)
await_job "lent is paused by its owner"
[ ! -e "$work/runs" ] || fail "a rank has started before the masters knew of the pause"
as_owner resume
await_runs '\+'

echo "== a pause stops the rank, and outlasts an operator and a restart"
expect 66 "no worker with this name" as_owner pause --dir "$own" --name other
expect 0 "lent is paused" as_owner pause
await_runs '\+-'
await_job "lent is paused by its owner"
expect 75 "nexus worker resume" "$nexus" worker undrain lent
kill $! && wait $!
: >"$dir/lent/node.log"
start
until_true 60 "its return" grep -q "ready for work" "$dir/lent/node.log"
expect 0 '"paused": ?true' "$nexus" worker show lent --json
expect 0 "lent is resumed" as_owner resume --config "$own/worker.yaml"
await_runs '\+-\+'

echo "== it needs no master"
kill -STOP "$(pid_of m1)"
expect 0 "lent is paused" as_owner pause --name lent
await_runs '\+-\+-'
kill -CONT "$(pid_of m1)"
await_job "lent is paused by its owner"

echo "== a restart brings a new list of users"
sed -i '/^  users:/d; s/^tasks:$/&\n  users: [friend]/' "$own/worker.yaml"
expect 0 "has restarted" as_owner reload "$own"
expect 0 "lent is resumed" as_owner resume
until_true 60 "the worker" expect 0 "lent .* active" "$nexus" worker list
await_job "lent accepts no jobs of user"
await_runs '\+-\+-'
