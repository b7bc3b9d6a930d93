#!/usr/bin/env bash
# Tunnels avoid the leader and outlast it. A master grants them also when there is no leader at all.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/internet.sh"
. "$(dirname "$0")/printed.sh"
. "$(dirname "$0")/tunnels.sh"

for n in 1 2 3; do add_public "m$n" "$n"; done
add_two_homes
new_cluster m1 198.51.100.1
add_master m1 m2 198.51.100.2
add_master m1 m3 198.51.100.3
admin() { on m1 nexus "$@"; }
status_field() {
    until_true 60 "the $1" save_status
    field "$1" <"$work/status"
}
save_status() { admin status --json >"$work/status" && [ -n "$(field leader <"$work/status")" ]; }
worker_command=${worker_command/ --isolate/} # the test knows the ranks by the IDs of their processes
add_worker w1
add_worker w2
await_workers w1 w2
term=$(status_field term)
start_training 2
advances 60
await_path w1 w2 via_master
await_path w2 w1 via_master

leader=$(status_field leader)
host=$(via_of w1 w2 via_master)
if [ "$host" = "$leader" ]; then
    [ "$(status_field term)" != "$term" ] || fail "the leader $leader hosts a tunnel"
    leader=$([ "$host" = m1 ] && echo m2 || echo m1) # a busy machine has caused an election
fi
breaks() { grep -c "a detour has ended.* via=$host " "$dir/w1/node.log" || true; }
before=$(breaks)
stop_process KILL "$(master_pid "$leader")"
until_true 60 "another leader" admin kv put leader gone
advances 60
[ "$(breaks)" = "$before" ] || fail "a tunnel through $host has ended with the leader"

stop_process KILL "$(master_pid "$host")"
advances 60
expect_same_processes
