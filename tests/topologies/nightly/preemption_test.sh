#!/usr/bin/env bash
# A DiLoCo training of fixed size, an elastic one and a torchrun job are preempted, and continue where they were.
. "$(dirname "$0")/../lib.sh"
python=${TORCH_PYTHON:-/usr/bin/python3}
"$python" -c 'import torch' 2>/dev/null || exit 77
start_cluster --masters 1 --workers 2 --sites 1
cores=$("$nexus" worker list --json | field cpu)
cd "$work" || exit 1

cat >diloco.py <<'PY'
import time
import torch
import nexus.torch

torch.manual_seed(1)
x = torch.randn(640, 4)
loader = torch.utils.data.DataLoader(torch.utils.data.TensorDataset(x, x @ torch.ones(4, 1)), batch_size=16)
model = torch.nn.Linear(4, 1)
optimizer = torch.optim.SGD(model.parameters(), lr=0.05)
run = nexus.torch.diloco(model, optimizer, loader)
trained = None
for epoch in range(12):
    for inputs, targets in loader:
        optimizer.zero_grad()
        loss = torch.nn.functional.mse_loss(model(inputs), targets)
        loss.backward()
        optimizer.step()
        if trained is None:
            trained = bool((model.weight - 1).abs().max() < 0.05)  # after the step: there a rank joins its group
            print("begins trained" if trained else "begins untrained", flush=True)
        time.sleep(0 if run.is_void else 0.04)
    print(f"epoch {epoch}: {loss.item():.4f}", flush=True)
PY
cat >together.py <<'PY'
import os, pathlib, signal, time
import torch.distributed as dist

dist.init_process_group("gloo")
saved = pathlib.Path("checkpoints/step")
print("begins trained" if saved.exists() else "begins untrained", flush=True)
if not saved.exists():
    def save(*_):
        saved.parent.mkdir(exist_ok=True)
        saved.write_text("1")
        os._exit(0)
    signal.signal(signal.SIGTERM, save)
    print("epoch 5:", flush=True)
    time.sleep(600)
dist.barrier()
PY

# Makes the aggregators of the queued job leave each worker in turn.
move_aggregators() {
    local worker
    for worker in w1 w2; do
        timeout 120 "$nexus" worker drain "$worker" --wait
        "$nexus" worker undrain "$worker"
    done
}

# preempt NAME SCRIPT FIELDS [COMMAND]: the command runs while the job is queued.
preempt() {
    printf 'name: %s\ncommand: [%s, %s]\nfiles: [%s]\nenv: {PYTHONPATH: "%s", OMP_NUM_THREADS: "1"}\n%b\n' \
        "$1" "$python" "$2" "$2" "$(dirname "$nexus")/python" "$3\nrestart: {attempts: 0}" >job.yaml
    local id
    id=$("$nexus" job submit job.yaml --cpu "$cores" --memory 2GiB --preemptible --json | field id)
    until_logged 120 "epoch [5-9]:" "$id"
    printf 'name: urgent\ncommand: [sleep, "3"]\n' >urgent.yaml
    [ $# = 3 ] || "$nexus" user set admin --memory 1MiB
    "$nexus" job submit urgent.yaml --ranks 2 --cpu "$cores" --priority 1 --wait >/dev/null
    [ $# = 3 ] || { "$4"; "$nexus" user set admin --clear; }
    until_succeeded 120 "$id"
    expect 0 "^Preempted +1 time" "$nexus" job show "$id"
    expect 0 "begins trained" "$nexus" job logs "$id"
}
preempt fixed diloco.py 'gang: {min: 2}\naggregation: {shards: 1}'
preempt elastic diloco.py 'gang: {min: 2, max: 4, elastic: true}\naggregation: {shards: 1}'
preempt single diloco.py 'gang: {min: 2, max: 4, elastic: true}\naggregation: {shards: 2, replicas: 1}' move_aggregators
preempt together together.py 'gang: {min: 2}\nlaunch: torchrun'
