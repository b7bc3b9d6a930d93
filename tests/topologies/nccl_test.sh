#!/usr/bin/env bash
# The GPUs of a worker add their gradients before they send them. Ranks are killed meanwhile. No sum is ever wrong
# (gpu_adder.c), and none waits without an end. Test doubles stand for CUDA and NCCL.
. "$(dirname "$0")/lib.sh"
start_cluster --masters 1 --workers 2 --sites 1 --cpu 3 >/dev/null

# Three ranks on one worker, one on the other. bfloat16 can represent all sums, so they stay exact.
cat >"$work/job.yaml" <<YAML
name: gpus
command: [$build/tests/gpu_adder, "200000", $work/end]
env: {LD_LIBRARY_PATH: $build/tests/doubles, NEXUS_TEST_NCCL: $work/sums}
gang: {min: 4}
resources: {cpu: 1}
placement: pack
restart: {attempts: 100}
aggregation: {shards: 2, chunk_size: 64KiB, codec: bfloat16, learning_rate: 1, momentum: 0}
YAML
is() { [ "$(phase "$job")" = "$1" ]; }
version() { "$nexus" job metrics "$job" --name version --json | field value | cut -d. -f1; }
reached() { [ "$(version)" -ge "$1" ]; }
# The double of NCCL writes a byte for each sum.
sums() { stat -c %s "$work/sums"; }
added() { [ "$(sums)" -gt "$1" ]; }
process_of() { grep -lzx "NEXUS_RANK=$1" /proc/[0-9]*/environ 2>/dev/null | cut -d/ -f3 | while read -r pid; do
    grep -qzx "NEXUS_JOB_ID=$job" "/proc/$pid/environ" && [ "$(cat "/proc/$pid/comm")" = gpu_adder ] && echo "$pid"; done; }

job=$("$nexus" job submit "$work/job.yaml")
until_true 60 "the first steps" reached 5
until_true 30 "sums of GPUs" added 20
for rank in 1 0; do
    before=$(version)
    kill -9 $(process_of $rank)
    until_true 60 "steps after the end of rank $rank" reached $((before + 10))
    before=$(sums)
    until_true 60 "sums of GPUs after the end of rank $rank" added $((before + 10))
    is running || fail "the job has ended: $("$nexus" job logs "$job")"
done
touch "$work/end"
until_succeeded 30 "$job"

# Without NCCL, everything works, and the user is told what is missing.
mkdir "$work/cuda"
cp "$build/tests/doubles/libnexus-cuda.so" "$work/cuda"
sed -i -e "s|LD_LIBRARY_PATH: [^,]*|LD_LIBRARY_PATH: $work/cuda|" "$work/job.yaml"
rm "$work/end" "$work/sums"
job=$("$nexus" job submit "$work/job.yaml")
until_true 60 "steps without NCCL" reached 5
until_true 60 "the reason" expect 0 "The GPUs of w[12] do not add their gradients with NCCL: rank [0-3]: .*NCCL" \
    "$nexus" job top "$job"
touch "$work/end"
until_succeeded 30 "$job"
[ ! -e "$work/sums" ] || fail "NCCL was used"
# Ranks that were killed while they connected leave files. New ones may belong to another test.
find /dev/shm -maxdepth 1 -name 'nccl-double-*' -mmin +10 -delete 2>/dev/null || true
