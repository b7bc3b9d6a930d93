#!/usr/bin/env bash
# A synchronous training of the last release has a rank on an upgraded worker, and one on an old worker. When the first one
# restarts, the job says what it waits for. After the other upgrade it continues at the same step.
# shellcheck source=tests/topologies/upgrade.sh
. "$(dirname "$0")/../upgrade.sh"
python_loads_library || exit 77

cat >train.py <<'PY'
import os, sys, time
import torch
import nexus.torch

torch.manual_seed(0)
model = torch.nn.Linear(4, 1)
optimizer = torch.optim.SGD(model.parameters(), 0.01, momentum=0.9)
loader = torch.utils.data.DataLoader(torch.randn(40, 4))
net = nexus.torch.DistributedDataParallel(model, optimizer, loader)
for step, x in enumerate(loader):
    if step == 10 and os.environ["NEXUS_RANK"] == "1":
        print("process", os.getpid(), flush=True)
        while not os.path.exists(sys.argv[1]):
            time.sleep(0.1)
    optimizer.zero_grad()
    (net(x) - x[:, :1]).square().mean().backward()
    optimizer.step()
print("weights", str(model.weight.tolist()).replace(" ", ""))
PY
submit() { # FILE: the training stands still until it exists
    "$old/nexus" job submit - <<YAML
name: ddp
command: [/usr/bin/python3, $work/train.py, $1]
env: {PYTHONDONTWRITEBYTECODE: "1"}
gang: {min: 2}
resources: {cpu: $cpu}
aggregation: {shards: 1}
restart: {attempts: 1}
YAML
}
upgrade_worker() {
    install_build "$build" "$1"
    "$nexus" worker restart "$1" >/dev/null
}

masters=(m1)
start_release e96d66c0
# A worker has room for only one rank.
cpu=$("$old/nexus" worker show w1 --json | field cpu | awk '{ print 0.6 * $1 }')
calm=$(submit /)
await_job "$calm"
job=$(submit "$work/continue")
nexus_as=$old/nexus until_logged 120 '^process ' "$job" --rank 1

stop m1
install_build "$build" m1
start master m1
until_true 60 "the workers" all_live "$build"
first=$("$nexus" job show "$job" --json | /usr/bin/python3 -c \
    'import json, sys; print(json.load(sys.stdin)["tasks"][1]["runs"][0]["worker_name"])')
second=w$((3 - ${first#w}))
upgrade_worker "$first"

kill -KILL "$(last_word "$job" 1 process 2)"
until_true 120 "the job names the old worker" expect 0 "but worker $second has 0\.6: upgrade" "$nexus" job show "$job"
touch continue
upgrade_worker "$second"
await_job "$job"
expect 0 '^1 1$' attempts "$job"
for rank in 0 1; do
    expect 0 'continues at step 10$' "$nexus" job logs "$job" --rank $rank
    [ "$(last_word "$job" $rank weights 2)" = "$(last_word "$calm" 0 weights 2)" ] || fail "rank $rank has other weights"
done
