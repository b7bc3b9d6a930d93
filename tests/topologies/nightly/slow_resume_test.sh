#!/usr/bin/env bash
# Three homes stop and resume a training whose aggregators are beside the master. At the stop the moments of one
# optimizer cross an uplink in 16 bits, and the model none. At the resume the checkpoint crosses each downlink once,
# and no uplink.
# shellcheck source=tests/topologies/wan.sh
. "$(dirname "$0")/../wan.sh"
/usr/bin/python3 -c 'import torch' 2>/dev/null || exit 77
homes=(home-1 home-2 home-3) model_bytes=$((6 << 20))
start_wan hq "${homes[@]}"
for home in "${homes[@]}"; do
    set_link "$home" up rate_kbit=6000 queue_kib=128 delay_ms=5
    set_link "$home" down rate_kbit=7000 queue_kib=128 delay_ms=5
done
start_masters hq
start_worker hq hub 1
for i in 1 2 3; do start_worker "home-$i" "w$i"; done
until_true 60 "four workers" workers_are_up hub w1 w2 w3

cat >"$work/train.py" <<'END'
import os, pathlib, sys, time, torch, nexus.torch
folder, is_resumed = pathlib.Path(sys.argv[1]), "NEXUS_RESUMED" in os.environ
torch.manual_seed(0)
target = torch.randn(3 << 19)
model = torch.nn.ParameterList([torch.randn(3 << 19)])
optimizer = torch.optim.Adam(model.parameters(), 0.01)
loader = torch.utils.data.DataLoader(range(100_000))
run = nexus.torch.diloco(model, optimizer, loader)
for _ in loader:
    model[0].grad = model[0].detach() - target
    time.sleep(0 if run.is_void else 0.2)
    optimizer.step()
    if run.version >= 2 and not run.is_void and not run.replaying:
        (folder / f"trains-{run.rank}").touch()
        while is_resumed and not (folder / "seen").exists():
            time.sleep(0.1)
END

count() { for home in "${homes[@]}"; do at "$home" cat /proc/net/dev; done | awk -v n="$1" '$1 == "wan:" {s += $n} END {print s}'; }
begin() { sent=$(count 10) received=$(count 2); }
# Of all homes together, in percent of the model.
expect_traffic() { # WHAT UP DOWN
    local up=$((100 * ($(count 10) - sent) / model_bytes)) down=$((100 * ($(count 2) - received) / model_bytes))
    echo "$1: $up % up, $down % down"
    [ "$up" -le "$2" ] && [ "$down" -le "$3" ] || fail "$1: expected at most $2 % and $3 %"
}
all_train() { [ -e "$work/trains-0" ] && [ -e "$work/trains-1" ] && [ -e "$work/trains-2" ]; }
has_stopped() { [ "$(phase "$job")" = cancelled ]; }
is_whole() { ! compgen -G "$dir/w?/tasks/$job.*/.nexus-group/completing-*" >/dev/null; }

for gang in "min: 3, max: 3, elastic: true" "min: 3"; do
    rm -f "$work"/trains-* "$work/seen"
    # The checkpoint of a fixed job also has what rank 0 has learned since its last exchange.
    if [[ $gang == *elastic* ]]; then own=0; else own=100; fi
    job=$("$nexus" job submit - <<YAML
name: training
command: [/usr/bin/python3, $work/train.py, $work]
env: {PYTHONPATH: $build/python, OMP_NUM_THREADS: "1"}
gang: {$gang}
resources: {cpu: 2}
aggregation: {shards: 2}
YAML
    )
    until_true 120 "two exchanges" all_train
    expect 0 "^ +0 +ready +[0-9]+ +hub" "$nexus" job show "$job"
    begin
    "$nexus" job stop "$job" >/dev/null
    until_true 120 "the stop" has_stopped
    expect_traffic "the stop with {$gang}" $((190 + own)) 100 # moments in float32 would be 200 %

    rm "$work"/trains-*
    begin
    job=$("$nexus" job resume "$job")
    until_true 120 "a step of each rank" all_train
    until_true 120 "all of the checkpoint" is_whole
    expect_traffic "the resume with {$gang}" 50 $((760 + 3 * own)) # each home gets the model and the moments
    [[ $gang != *elastic* ]] || until_logged 60 "trains with a new optimizer that warms up, until" "$job"
    touch "$work/seen"
    for rank in 0 1 2; do until_logged 60 "rank $rank has restored(: the model,)? the optimizer" "$job"; done
    "$nexus" job stop "$job" >/dev/null
    until_true 120 "the second stop" has_stopped
done
