#!/usr/bin/env bash
# Keeps the threads of doors, tunnels and connectors busy with ranks in C, which check each update. It has no time
# limits that matter, and its nodes end cleanly, so that it suits the sanitizers.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/internet.sh"
. "$(dirname "$0")/tunnels.sh"

add_public server 1
add_two_homes
add_private home2 proxy 192.168.1.2
start_proxy proxy 7443
drop_new w2 output ip daddr != 192.168.1.2
drop_new server input tcp dport != 7443
start_master server 198.51.100.1
nodes=($!)
start_worker w1 home1
nodes+=($!)
https_proxy=192.168.1.2:8888 start_worker w2 home2
nodes+=($!)
await_workers w1 w2

cat >"$work/job.yaml" <<END
name: adder
command: [$build/tests/adder, "20000", $work/end]
gang: {min: 2}
resources: {cpu: 1}
aggregation: {shards: 2, chunk_size: 16KiB, codec: none, learning_rate: 1, momentum: 0}
END
job=$(admin job submit "$work/job.yaml")
version() { admin job metrics "$job" --name version --json | field value | cut -d. -f1; }
has_version() { [ "$(version)" -ge "$1" ]; }
until_true 200 "20 steps" has_version 20
await_path w1 w2 via_master

set_address home1 21
until_true 200 "20 more steps" has_version $(($(version) + 20))
touch "$work/end"
expect 0 succeeded admin job watch "$job"

kill "${nodes[@]}"
has_ended() { ! kill -0 "$1"; }
for node in "${nodes[@]}"; do until_true 60 "the end of a node" has_ended "$node"; done
! grep -E -A20 'Sanitizer|runtime error' "$dir"/*/node.log || fail "a sanitizer has found something"
