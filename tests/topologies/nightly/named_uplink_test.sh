#!/usr/bin/env bash
# Three homes train with DiLoCo, and one has a slow uplink. `nexus job show` names it.
# shellcheck source=tests/topologies/wan.sh
. "$(dirname "$0")/../wan.sh"
/usr/bin/python3 -c 'import torch' 2>/dev/null || exit 77
start_wan hq one two three
set_link two up rate_kbit=8000 queue_kib=64 delay_ms=10
start_masters hq
start_worker one home-1
start_worker two home-2
start_worker three home-3
until_true 60 "three workers" workers_are_up home-1 home-2 home-3

cat >"$work/train.py" <<'END'
import time, torch, nexus.torch
model = torch.nn.ParameterList([torch.zeros(1 << 18)])
optimizer = torch.optim.SGD(model.parameters(), 0.02)
run = nexus.torch.diloco(model, optimizer, every=10, codec="none")
while True:
    model[0].grad = torch.randn(1 << 18)
    time.sleep(0 if run.is_void else 0.1)
    optimizer.step()
END
job=$("$nexus" job submit - <<YAML
name: training
command: [/usr/bin/python3, $work/train.py]
env: {PYTHONPATH: $build/python, OMP_NUM_THREADS: "1"}
gang: {min: 3}
placement: spread
aggregation: {shards: 2}
YAML
)
statement="^Steps +3 machines do [12]\.[0-9] times the steps of the fastest one; [2-7][0-9] % of their time goes to"
until_true 120 "the uplink" expect 0 "$statement waiting for the uplink of home-2[.,]" "$nexus" job show "$job"
"$nexus" job stop "$job" >/dev/null
