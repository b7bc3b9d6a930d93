#!/usr/bin/env bash
# During a training, the network of a worker begins to lose large packets. The same processes go on training. Then the
# master sends that worker a large assignment, and gets a large log from it.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/internet.sh"
. "$(dirname "$0")/narrow.sh"

add_public server 1
add_public w1 11
add_public w2 12
for machine in server w1 w2; do single_packets $machine wan; done
start_master server 198.51.100.1
start_worker w1 east
start_worker w2 west
await_workers w1 w2
start_training 2
advances 60

narrow w2
advances 60
expect_lost_packets
expect_same_processes

admin job stop "$job" >/dev/null
text=$(head -c 3000 /dev/zero | tr '\0' x)
echo "{name: large, command: [echo, $text], gang: {min: 2}, resources: {cpu: 1}}" >"$work/large.yaml"
job=$(admin job submit "$work/large.yaml" --json | field id)
matches=2 nexus_as="admin" until_logged 60 "$text" "$job"
