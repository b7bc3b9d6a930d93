#!/usr/bin/env bash
# aggregation.codec: auto also encodes gradients between homes. Their ranks see only loopback: the slow connections
# are the tunnels of their workers. The routers let short bursts pass at any speed, and the master is near.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/internet.sh"

add_public server 1
start_master server 198.51.100.1
for n in 1 2 3; do
    add_router "home$n" "1$n" 192.168.1
    add_private "home$n" "w$n" 192.168.1.10
    at "home$n" tc qdisc add dev wan root tbf rate 20mbit burst 32k latency 500ms || { echo "tc has no tbf" >&2; exit 77; }
    start_worker "w$n" "home$n"
done
await_workers w1 w2 w3

# Encoded results are not exact.
cat >"$work/rank.py" <<PYTHON
import array, itertools, os, nexus
group = nexus.join()
for step in itertools.count(1):
    values = array.array("f", [1 + group.rank]) * 1500000
    group.all_reduce(values, step=step)
    assert abs(sum(values[::500]) / 3000 - 2) < 0.1, step
    with open(f"$work/steps/{group.rank}", "a") as out:
        print(step, os.getpid(), file=out)
PYTHON
printf '%s\n' "name: training" "gang: {min: 3}" "resources: {cpu: 1}" "aggregation: {shards: 2}" \
    "command: [/usr/bin/python3, $work/rank.py]" >"$work/training.yaml"
: >"$work/steps/0"
job=$(admin job submit "$work/training.yaml" --json | field id)
read_round() {
    admin job top "$job" | tee -a "$work/tops" >"$work/top"
    grep -qE "^ *between workers " "$work/top"
}
was_encoded() {
    grep -q "^Gradients between workers are encoded" "$work/top" && ! grep -qE "^ *between workers +none " "$work/top"
}
is_encoded() { read_round && was_encoded; }
until_true 120 "all ranks and aggregators encode" is_encoded
advances 120
until_true 60 "the bytes of a round" read_round
was_encoded || fail "the gradients are no longer encoded: $(cat "$work/top")"
expect_same_processes
# A slow machine can only lower the speed.
speed=$(sed -n 's/^Gradients between workers .* at \([0-9]*\) Mbit.*/\1/p' "$work/tops" | sort -n | tail -n 1)
echo "the highest speed: $speed Mbit/s"
[ "$speed" -le 30 ] || fail "uplinks of 20 Mbit/s are said to carry $speed"
