#!/usr/bin/env bash
# DiLoCo finds out by itself that its link is slow, and learns with 2 bits, also through the restart of a rank.
# shellcheck source=tests/topologies/wan.sh
. "$(dirname "$0")/../wan.sh"
/usr/bin/python3 -c 'import torch' 2>/dev/null || exit 77
start_wan hq home
for way in up down; do set_link home $way rate_kbit=10000 queue_kib=64 delay_ms=10; done
start_masters hq
start_worker hq w1
start_worker home w2
until_true 60 "two workers" workers_are_up w1 w2

cat >"$work/train.py" <<'END'
import os, sys, time, torch, nexus.torch
torch.manual_seed(0)
target = torch.randn(1 << 20)
model = torch.nn.ParameterList([torch.zeros(1 << 20)])
optimizer = torch.optim.SGD(model.parameters(), 0.02)
loader = torch.utils.data.DataLoader(range(600))
run = nexus.torch.diloco(model, optimizer, loader)
for _ in loader:
    model[0].grad = model[0].detach() - target
    time.sleep(0 if run.is_void else 0.1)
    optimizer.step()
    if (run.rank, run.attempt) == (1, 0) and os.path.exists(sys.argv[1]):
        os.kill(os.getpid(), 9)
error = (model[0] - target).square().mean().item()
assert error < 0.01, error
END

for gang in "min: 2" "min: 2, max: 2, elastic: true"; do
    rm -f "$work/kill"
    job=$("$nexus" job submit - <<YAML
name: training
command: [/usr/bin/python3, $work/train.py, $work/kill]
env: {PYTHONPATH: $build/python, OMP_NUM_THREADS: "1"}
gang: {$gang}
resources: {cpu: 2}
aggregation: {shards: 2}
restart: {attempts: 1, delay: 100ms}
YAML
    )
    until_true 120 "2 bits" expect 0 "^ *between workers +int2 " "$nexus" job top "$job"
    touch "$work/kill"
    "$nexus" job watch "$job" >/dev/null || fail "$("$nexus" job logs "$job")"
    expect 0 "steps over a slow link, in the background" "$nexus" job logs "$job" --rank 0
    expect 0 "^ +1 +succeeded +1 " "$nexus" job show "$job"
done
