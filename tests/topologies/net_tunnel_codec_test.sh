#!/usr/bin/env bash
# aggregation.codec: auto also encodes gradients between two homes. Their ranks see only loopback: the slow connections
# are the tunnels of their workers.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/internet.sh"

add_public server 1
start_master server 198.51.100.1
for n in 1 2; do
    add_router "home$n" "1$n" 192.168.1
    add_private "home$n" "w$n" 192.168.1.10
    at "home$n" tc qdisc add dev wan root tbf rate 4mbit burst 16k limit 256k || { echo "tc has no tbf" >&2; exit 77; }
    start_worker "w$n" "home$n"
done
await_workers w1 w2

printf '%s\n' "name: training" "gang: {min: 2}" "resources: {cpu: 1}" "aggregation: {shards: 1}" \
    "command: [/usr/bin/python3, $root/tests/topologies/steady_rank.py, $work/steps, '200000']" >"$work/training.yaml"
job=$(admin job submit "$work/training.yaml" --json | field id)
# With one aggregator, a rank sends in one direction, and the aggregator in the other.
is_encoded() {
    admin job top "$job" >"$work/top"
    grep -E "^Gradients between workers are encoded as .* at [0-9.]+ Mbit/s" "$work/top" &&
        ! grep -E "^ *between workers +none " "$work/top"
}
until_true 90 "encoded gradients in both directions" is_encoded
