#!/usr/bin/env bash
# With the backend "nexus", a job with launch: torchrun and without aggregators runs between two homes, although nobody
# reaches rank 0. send, recv, a subgroup and all_gather go on after all connections have broken.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/internet.sh"
. "$(dirname "$0")/tunnels.sh"
python=${TORCH_PYTHON:-/usr/bin/python3}
"$python" -c 'import importlib.util, sys; sys.exit(not importlib.util.find_spec("torch"))' || { echo "no PyTorch"; exit 77; }

add_public server 1
drop_new server input tcp dport != 7443
add_two_homes
start_master server 198.51.100.1
start_worker w1 home1
start_worker w2 home2
await_workers w1 w2

cat >"$work/pipeline.py" <<'PYTHON'
import itertools, os, pathlib, sys, time
import torch, torch.distributed as dist
import nexus.torch

dist.init_process_group("nexus")
rank, size = dist.get_rank(), dist.get_world_size()
pair = dist.new_group([0, 1])
ramp = torch.arange(30000)
for step in itertools.count(1):
    got = torch.empty_like(ramp)
    sending = dist.isend(ramp * step + rank, (rank + 1) % size)
    dist.recv(got, (rank - 1) % size)
    sending.wait()
    assert torch.equal(got, ramp * step + (rank - 1) % size)
    if rank < 2:
        total = ramp + step + rank
        dist.all_reduce(total, group=pair)
        assert torch.equal(total, 2 * (ramp + step) + 1)
    parts = [torch.empty_like(ramp) for _ in range(size)]
    dist.all_gather(parts, ramp - step * rank)
    assert all(torch.equal(part, ramp - step * i) for i, part in enumerate(parts))
    with pathlib.Path(sys.argv[1], str(rank)).open("a") as out:
        print(step, os.getpid(), file=out)
    time.sleep(0.1)
PYTHON
printf '%s\n' "name: pipeline" "command: [$python, $work/pipeline.py, $work/steps]" "gang: {min: 3}" "resources: {cpu: 0.5}" \
    "launch: torchrun" "restart: {attempts: 0}" >"$work/pipeline.yaml"
: >"$work/steps/0"
job=$(admin job submit "$work/pipeline.yaml" --json | field id)
moves() { (advances "$1") || fail "$(admin job show "$job"; admin job logs "$job")"; }
moves 120
await_path w1 w2 via_master m1
await_path w2 w1 via_master m1

# The router of one home forgets all connections, and resets them. It permits new ones.
at home1 nft "add table inet forgets; add chain inet forgets old { type filter hook forward priority filter; }
    add rule inet forgets old ct state new ct mark set 1
    add rule inet forgets old ct mark != 1 meta l4proto tcp reject with tcp reset"
until_true 60 "the end of a tunnel" grep -q "a detour has ended" "$dir/w1/node.log"
moves 60
expect_same_processes
expect 0 '"phase": ?"running"' admin job show "$job" --json
