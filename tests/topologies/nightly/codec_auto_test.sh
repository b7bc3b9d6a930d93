#!/usr/bin/env bash
# aggregation.codec: auto sends gradients as they are between workers of one site. When a worker at the end of a slow
# link takes part, it encodes them, and nexus job top says why.
. "$(dirname "$0")/../wan.sh"
[ -d /usr/share/datasets/fashion-mnist ] || { echo "no Fashion-MNIST"; exit 77; }
start_wan hq home
for way in up down; do set_link home $way rate_kbit=20000 delay_ms=10; done
start_masters hq
start_worker hq w1
start_worker hq w2
until_true 60 "two workers" workers_are_up w1 w2

# start RANKS: each of them gets a worker of its own.
start() {
    cat >"$work/job.yaml" <<YAML
name: training
command: [nexus-fashion-mnist, --epochs, "1000", --batch, "512"]
gang: {min: $1}
resources: {cpu: 2}
aggregation: {shards: 2}
YAML
    job=$("$nexus" job submit "$work/job.yaml")
}
sends() { "$nexus" job top "$job" | tee "$work/top" | grep -qE "^ *between workers +$1 "; }

start 2
until_true 30 "a measurement" sends none
sleep 8 # four reports of the link
until_true 30 "another measurement" sends "[a-z0-9]+"
expect 0 "^ *between workers +none " cat "$work/top"
grep "encoded as" "$work/top" && fail "gradients are encoded on a fast network"
"$nexus" job stop "$job"

start_worker home w3
until_true 60 "the worker behind the slow link" workers_are_up w3
start 3
until_true 40 "encoded gradients" sends int4
until_true 40 "the reason" \
    expect 0 "^Gradients between workers are encoded as int4: .* at [12]?[0-9] Mbit/s would take [3-9][0-9] %" "$nexus" job top "$job"
"$nexus" job stop "$job"
