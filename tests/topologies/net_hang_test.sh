#!/usr/bin/env bash
# Of four ranks, a busy one stays, and a deadlocked one is restarted, although the leader fails. One worker is behind NAT.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/internet.sh"
. "$(dirname "$0")/printed.sh"

for n in 1 2 3; do add_public "m$n" "$n"; done
add_public w1 4
add_router home 11 192.168.1
add_private home w2 192.168.1.10
new_cluster m1 198.51.100.1
add_master m1 m2 198.51.100.2
add_master m1 m3 198.51.100.3
admin() { on m1 nexus "$@"; }
bob=$(admin token create bob --role operator 2>/dev/null)
as_bob() { on m1 env NEXUS_TOKEN="$bob" nexus "$@"; }
add_worker w1 --share "$work/steps"
add_worker w2 --share "$work/steps"
await_workers w1 w2
cp "$root/tests/topologies/hanging_rank.py" "$work/steps"
echo "{name: hang, gang: {min: 4}, resources: {cpu: 0.5}, aggregation: {shards: 1, codec: none},
       command: [env, PYTHONPATH=$build/python, /usr/bin/python3, $work/steps/hanging_rank.py, $work/steps]}" >"$work/job.yaml"
job=$(admin job submit "$work/job.yaml" --hang-timeout 6s --json | field id)

echo "== the odd rank comes first"
is_grouped() {
    admin job stack "$job" | tee "$work/stacks"
    [ "$(grep ^Rank "$work/stacks" | paste -sd ' ')" = "Rank 1: 1 process Ranks 0, 2-3: 3 processes" ] &&
        grep -q ' compute (.*hanging_rank.py:' "$work/stacks"
}
until_true 60 "two groups" is_grouped
expect 0 " on w2, pid " cat "$work/stacks"
expect 77 "only its owner and admins" as_bob job stack "$job"
until_true 30 "the audit" expect 0 "readJobStacks +$job +done" admin audit list

echo "== a busy rank stays"
nexus_as="admin" until_logged 90 "this rank waits.*BusyRank" "$job" --rank 0
! admin events | grep hangs || fail "a busy rank was named"

echo "== a deadlock ends"
touch "$work/steps/go"
nexus_as=as_bob until_event 60 "hangs .*rank 2 on worker w.*deadlock \(.*hanging_rank.py:"
save_leader() { admin status --json | field leader | grep . >"$work/leader"; }
until_true 60 "a leader" save_leader
stop_process KILL "$(master_pid "$(cat "$work/leader")")"
nexus_as="admin" until_succeeded 120 "$job"
admin job show "$job" | tee "$work/shown"
expect 0 "killed because it hung: deadlock" cat "$work/shown"
expect 0 "pid [0-9]+, sleeping" cat "$work/shown"
[ "$(awk '$2 == "succeeded" && $1 != "Phase" { printf $3 }' "$work/shown")" = 0010 ] || fail "another rank was restarted"
expect 0 "Rank 2 hung in attempt 0" as_bob job show "$job"
! as_bob job show "$job" --json | grep 'pid [0-9]' || fail "another user sees the processes"
