#!/usr/bin/env bash
# A training whose link is too slow says so before its first exchange has ended, in a fixed job and in an elastic one.
# shellcheck source=tests/topologies/wan.sh
. "$(dirname "$0")/../wan.sh"
/usr/bin/python3 -c 'import torch' 2>/dev/null || exit 77
start_wan hq home
start_masters hq
start_worker hq w1
start_worker home w2
until_true 60 "two workers" workers_are_up w1 w2

cat >"$work/train.py" <<'END'
import os, sys, time, torch, nexus.torch
from nexus.torch.core.exchange import fragments
fragments.FRAGMENT_ELEMENTS = 1 << 16  # 16 fragments, as of a large model
model = torch.nn.Linear(1024, 1023)
optimizer = torch.optim.SGD(model.parameters(), 1e-5)
loader = torch.utils.data.DataLoader(torch.ones(200, 1024))
run = nexus.torch.diloco(model, optimizer, loader, codec="none")
scheduler = torch.optim.lr_scheduler.OneCycleLR(optimizer, 1e-5, len(loader))
for step, batch in enumerate(loader):
    print(run.version, "exchanges before step", step, flush=True)
    while step == int(sys.argv[2]) and not os.path.exists(sys.argv[1]):
        time.sleep(0.1)
    model(batch).square().mean().backward()
    time.sleep(0 if run.is_void else 0.02)
    optimizer.step()
    scheduler.step()
END

first=0 # the step from which the link is slow. An elastic job gets its common model in step 0.
for gang in "min: 2" "min: 2, max: 2, elastic: true"; do
    rm -f "$work/slow"
    for way in up down; do set_link home $way; done
    job=$("$nexus" job submit - <<YAML
name: training
command: [/usr/bin/python3, $work/train.py, $work/slow, "$first"]
env: {PYTHONPATH: $build/python}
gang: {$gang}
resources: {cpu: 2}
aggregation: {shards: 2}
YAML
    )
    matches=2 until_logged 120 "step $first$" "$job"
    for way in up down; do set_link home $way rate_kbit=1000 queue_kib=16 delay_ms=10; done
    touch "$work/slow"
    # An elastic job counts the steps of its fastest rank, which trains half of the batches or more.
    if [ $first = 0 ]; then steps=100; else steps='(1[0-9][0-9]|200)'; fi
    until_logged 120 "link is too slow to gain from further machines: .* has $steps\. What helps: .*train fewer" "$job"
    last_step=$("$nexus" job logs "$job" --rank 0 | grep "before step" | tail -1)
    [[ $first = 1 || $last_step = "0 exchanges "* ]] || fail "the warning came late: $last_step"
    for way in up down; do set_link home $way; done
    "$nexus" job watch "$job" >/dev/null || fail "$("$nexus" job logs "$job" | grep -v "before step")"
    [ "$("$nexus" job logs "$job" | grep -c "too slow to gain")" = 1 ] ||
        fail "the job has warned twice: $("$nexus" job logs "$job" | grep "too slow")"
    first=1
done
