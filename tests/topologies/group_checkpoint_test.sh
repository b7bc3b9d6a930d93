#!/usr/bin/env bash
# The checkpoint of a training reaches the masters without an option. A rank that starts does not download it, and any
# rank gets it when it asks. Full masters say so. A copy ends even if the file is replaced faster.
# shellcheck source=tests/topologies/lib.sh
. "$(dirname "$0")/lib.sh"
/usr/bin/python3 -c 'import importlib.util as u; exit(not u.find_spec("torch"))' ||
    { echo "SKIPPED: /usr/bin/python3 has no torch (python3-torch)"; exit 77; }
start_cluster --masters 1 --workers 2 >/dev/null
"$nexus" down --dir "$dir" >/dev/null
echo 'files: {checkpoints: 12MiB}' >>"$dir/m1/master.yaml"
for w in w1 w2; do echo 'files: {checkpoint_bandwidth: 4MiB}' >>"$dir/$w/worker.yaml"; done
start_cluster --masters 1 --workers 2 >/dev/null
cd "$work"

cat >rank.py <<'PY'
import os, time, nexus
group = nexus.join()
print("has", [name for name in os.listdir() if "group" in name], flush=True)
if (group.rank, group.attempt) in ((1, 0), (0, 2)):
    import torch
    from nexus.torch.core.state.group_checkpoint import GroupCheckpoint
    checkpoint = GroupCheckpoint(group)
    if group.rank == 1:
        for progress in (9, 10):
            checkpoint.write(progress, {"base": torch.arange(300000.0) + progress})
    else:
        progress, state = checkpoint.read_newest()
        print("found", progress, torch.equal(state["base"], torch.arange(300000.0) + 10), flush=True)
        checkpoint.write(11, {"base": torch.rand(4 << 20)})
        open("notes.txt", "w").write("the program's own checkpoint")
time.sleep(1000)
PY
cat >job.yaml <<'YAML'
name: group
command: [/usr/bin/python3, rank.py]
files: [rank.py]
gang: {min: 2}
placement: spread
resources: {cpu: 0.1}
checkpoint: {copy: [notes.txt]}
stop: {grace: 1s}
YAML
shows() { "$nexus" job show "$job" | grep -qE "$1"; }

"$nexus" worker drain w2 >/dev/null
cat >busy.sh <<'SH'
mkdir .nexus-group && cd .nexus-group
head -c 3000000 /dev/urandom >random
for n in $(seq 10000); do
    cp random new && mv new $n-0.state && rm -f $((n - 1))-0.state && sleep 0.2
done
SH
job=$("$nexus" job submit busy.sh --cpu 0.1)
until_true 120 "a file is copied that is gone by then" shows "^Checkpoint .* of 1 rank on the masters"
"$nexus" job stop "$job" >/dev/null

job=$("$nexus" job submit job.yaml)
until_true 120 "the checkpoint is copied" shows "^Checkpoint .* of 1 rank on the masters"
until_true 60 "both files are written" test -e "$dir/w1/tasks/$job.1/.nexus-group/10-1.state"

# The ranks move twice, and nothing stays on the worker that they leave.
for move in "w1 w2 1" "w2 w1 2"; do
    read -r from to attempt <<<"$move"
    "$nexus" worker undrain "$to" >/dev/null
    "$nexus" worker drain "$from" >/dev/null
    for rank in 0 1; do
        until_logged 120 "has \[\]" "$job" --rank "$rank" --attempt "$attempt"
    done
    rm -rf "$dir/$from/tasks/$job".*
done
until_logged 120 "found 10 True" "$job" --rank 0 --attempt 2

until_true 120 "the full masters say so" shows "^Not copied +rank 0: .*no room.*files.checkpoints"
until_true 60 "other checkpoints are still copied" shows "^Checkpoint .* of 2 ranks on the masters"
