#!/usr/bin/env bash
# Two homes train while their first model travels to the aggregators beside the master. A rank is killed meanwhile.
# shellcheck source=tests/topologies/wan.sh
. "$(dirname "$0")/../wan.sh"
/usr/bin/python3 -c 'import torch' 2>/dev/null || exit 77
set_uplinks() { for home in home-1 home-2; do set_link $home up rate_kbit="$1" queue_kib=64 delay_ms=5; done; }
start_wan hq home-1 home-2
set_uplinks 1000
start_masters hq
start_worker hq hub 1
start_worker home-1 w1
start_worker home-2 w2
until_true 60 "three workers" workers_are_up hub w1 w2

cat >"$work/train.py" <<'END'
import os, pathlib, sys, time, torch, nexus.torch
folder = pathlib.Path(sys.argv[1])
torch.manual_seed(0)
target = torch.randn(1 << 22)
model = torch.nn.ParameterList([torch.randn(1 << 22)])
optimizer = torch.optim.SGD(model.parameters(), 0.05)
loader = torch.utils.data.DataLoader(range(400))
run = nexus.torch.diloco(model, optimizer, loader)
for step, _ in enumerate(loader):
    model[0].grad = model[0].detach() - target
    time.sleep(0 if run.is_void else 0.1)
    optimizer.step()
    if step == 30:
        (folder / f"trains-{run.rank}").touch()
        while not (folder / "seen").exists():
            time.sleep(0.1)
        if (run.rank, run.attempt) == (1, 0):
            os.kill(os.getpid(), 9)
error = (model[0] - target).square().mean().item()
assert error < 0.2, error  # it has begun at 2
END

for gang in "min: 2" "min: 2, max: 2, elastic: true"; do
    rm -f "$work"/trains-* "$work/seen"
    set_uplinks 1000 # each home needs a minute for its half
    job=$("$nexus" job submit - <<YAML
name: training
command: [/usr/bin/python3, $work/train.py, $work]
env: {PYTHONPATH: $build/python, OMP_NUM_THREADS: "1"}
gang: {$gang}
resources: {cpu: 2}
aggregation: {shards: 2}
restart: {attempts: 1, delay: 100ms}
YAML
    )
    until_true 120 "30 steps of both ranks" test -e "$work/trains-0" -a -e "$work/trains-1"
    until_logged 60 "this rank gives the model" "$job" # it is still on its way
    touch "$work/seen"
    until_true 60 "the restart" expect 0 "^ +1 +running +1 " "$nexus" job show "$job"
    set_uplinks 200000
    "$nexus" job watch "$job" >/dev/null || fail "$("$nexus" job logs "$job")"
done
