#!/usr/bin/env bash
# Ranks get GPUs of their own, and a broken GPU gets none. This machine needs no GPU: test doubles
# (tests/doubles) stand for the driver.
. "$(dirname "$0")/lib.sh"
export LD_LIBRARY_PATH=$build/tests/doubles NEXUS_TEST_GPUS=$work/gpus
unset CUDA_VISIBLE_DEVICES
echo ok ok ok ok >"$work/gpus"
start_cluster --masters 1 --workers 1 --sites 1 --cpu 8
offers() { "$nexus" worker show w1 | grep -q " $1 GPUs"; }
until_true 60 "w1 offers 4 GPUs" offers 4
expect 0 "1 +Test double +1.00 GiB +works" "$nexus" worker show w1
"$nexus" worker show w1 | grep "cannot exchange" && fail "the module for GPUs is there"

# CUDA was started before the first rank, outside the sandbox, and not in the worker: that would prevent a reset.
[ "$(cat "$work/gpus.uvm")" = "$(awk '/^NoNewPrivs/ { print $2 }' /proc/self/status)" ] || fail "CUDA was not started"
maps=$(cat "/proc/$(cat "$NEXUS_DIR/w1/node.lock")/maps")
grep -E 'libcuda|libnexus-cuda' <<<"$maps" && fail "the worker uses CUDA"

# gpus NAME LAUNCH GPUS: what each of two ranks sees, one line a rank.
gpus() {
    printf 'name: %s\ncommand: [sh, -c, "echo =$CUDA_VISIBLE_DEVICES $NEXUS_LOCAL_RANK"]\n' "$1" >"$work/$1.yaml"
    printf 'launch: %s\nresources: {gpus: %s}\ngang: {min: 2}\n' "$2" "$3" >>"$work/$1.yaml"
    id=$("$nexus" job submit "$work/$1.yaml" --wait | grep -oE "$1-[0-9]+" | head -1)
    for rank in 0 1; do "$nexus" job logs "$id" --rank $rank | grep -o '=.*'; done | xargs
}
got=$(gpus own plain 1);      [ "$got" = "=0 0 =1 1" ] || fail "plain: $got"
got=$(gpus none plain 0);     [ "$got" = "= 0 = 1" ] || fail "without GPUs: $got"
got=$(gpus all torchrun 1);   [ "$got" = "=0,1 0 =0,1 1" ] || fail "torchrun: $got"
got=$(gpus two torchrun 2);   [ "$got" = "=0,1 0 =2,3 1" ] || fail "torchrun with two GPUs: $got"

# Two ranks share the GPUs evenly, and each has a process for each of its GPUs.
cat >"$work/range.yaml" <<'YAML'
name: range
command: [sh, -c, "echo =$CUDA_VISIBLE_DEVICES $RANK/$WORLD_SIZE; exec sleep 600"]
gang: {min: 2, max: 4, elastic: true}
resources: {gpus: 1}
max_gpus: 8
processes: gpu
YAML
id=$("$nexus" job submit "$work/range.yaml" --json | field id)
until_logged 30 "rank 1 . .process 1. =2,3 1/2" "$id"
"$nexus" job stop "$id" >/dev/null

echo lost ok ok ok >"$work/gpus.new"
mv "$work/gpus.new" "$work/gpus"
until_true 60 "w1 offers 3 GPUs" offers 3
expect 0 "0 .*broken: GPU is lost" "$nexus" worker show w1
expect 0 "worker w1 +gpu_failed +GPU 0: GPU is lost" "$nexus" events --topic worker
# CUDA does not count the lost GPU, so its numbers are not those of the worker any more.
got=$(gpus rest plain 1);     [[ $got == =GPU-01*" 0 "=GPU-02*" 1" ]] || fail "after the loss of GPU 0: $got"
