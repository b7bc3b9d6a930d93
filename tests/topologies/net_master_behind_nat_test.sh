#!/usr/bin/env bash
# The master is behind 1:1 NAT without hairpin. A worker in its own network cannot reach the public address, and keeps
# using the one by which it has joined, also after a restart of the master.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/internet.sh"

add_router cloud 1 10.0.0
add_private cloud server 10.0.0.2
add_private cloud w1 10.0.0.3
forward_ports cloud 10.0.0.2
add_public w2 12
start_master server 198.51.100.1
master=$!
start_worker w2 west
url=https://10.0.0.2:7443 start_worker w1 cloud
await_workers w1 w2
start_training 2
advances 60

stop_process KILL "$master"
start_at server m1 "$nexus" master --config "$dir/m1/master.yaml"
is_back() { [ "$(grep -c 'peer connected.* peer=m1 ' "$dir/w1/node.log")" -ge 3 ]; } # first as a joiner
until_true 60 "w1 connects again" is_back
advances 60
expect_same_processes
