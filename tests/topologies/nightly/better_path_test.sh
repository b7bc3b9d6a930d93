#!/usr/bin/env bash
# When firewalls have opened, a tunnel gives way to a direct path, and the master's door to the port of its link. After a
# long cut, the training goes on within seconds.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/../internet.sh"

add_public server 1
add_public w1 11
add_public w2 12
drop_new w1 input iifname wan
drop_new w2 input iifname wan
drop_new server input tcp dport 7400
start_master server 198.51.100.1
start_worker w1 east
start_worker w2 west
await_workers w1 w2
start_training 2
advances 60
expect 0 via_master admin worker paths

open_firewall server
open_firewall w1
open_firewall w2
all_direct() { admin worker paths >"$work/paths" && grep direct "$work/paths" && ! grep -E 'via_|dialled|none' "$work/paths"; }
until_true 90 "direct paths" all_direct
until_true 30 "the port of the link" grep 'peer connected.*:7400' "$dir/w1/node.log"
advances 10

cut_off w2
sleep 70
mend w2
advances 10
expect_same_processes
