#!/usr/bin/env bash
# Three homes with eight ranks each train through one master, and no process may open more than 1,024 files.
# Flows take what is spare, and every first connection gets its tunnel.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/../internet.sh"
. "$(dirname "$0")/../tunnels.sh"

ulimit -n 1024
add_public server 1
start_master server 198.51.100.1 7443 "tunnel: {bandwidth: 0}"
for n in 1 2 3; do
    add_router "home$n" "1$n" 192.168.1
    add_private "home$n" "w$n" 192.168.1.10
    start_worker "w$n" "home$n"
done
await_workers w1 w2 w3
printf '%s\n' "name: many" "gang: {min: 24}" "resources: {cpu: 0.125}" "restart: {attempts: 0}" \
    "aggregation: {shards: 3, codec: none, exact: true}" \
    "command: [/usr/bin/python3, $root/tests/topologies/steady_rank.py, $work/steps, '200000']" >"$work/many.yaml"
: >"$work/steps/0"
admin job submit "$work/many.yaml"
until_true 200 "twenty steps" has_steps 20
admin worker paths | tee "$work/paths"
expect 0 "^6 paths: 6 via_master" cat "$work/paths"
awk '$3 == "via_master" && $NF > 9 { found = 1 } END { exit !found }' "$work/paths" || fail "no link has a further flow"
! grep -h "too many open files\|Too many open files" "$dir"/*/node.log || fail "a node has run out of descriptors"
expect_same_processes
