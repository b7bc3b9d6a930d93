#!/usr/bin/env bash
# What a program that knows nothing of Nexus uses: in job top, job show, /metrics and user list, also after
# the leader was killed. Test doubles (tests/doubles) stand for the driver of the GPUs.
# shellcheck source=tests/topologies/lib.sh
. "$(dirname "$0")/lib.sh"
export LD_LIBRARY_PATH=$build/tests/doubles NEXUS_TEST_GPUS=$work/gpus
unset CUDA_VISIBLE_DEVICES
echo busy ok >"$work/gpus"
start_cluster --masters 3 --workers 1 --sites 1 --cpu 8
cat >"$work/program.py" <<PYTHON
import os, time
block = b"x" * (100 << 20)
while os.environ["NEXUS_RANK"] == "0" and not os.path.exists("$work/rest"):
    sum(range(2000000))
    time.sleep(0.2)
del block
time.sleep(600)
PYTHON
cat >"$work/job.yaml" <<YAML
name: plain
command: [sh, -c, "python3 $work/program.py; true"]
launch: torchrun
gang: {min: 2}
resources: {cpu: 4, gpus: 1}
YAML
job=$("$nexus" job submit "$work/job.yaml")
top() { expect 0 "$1" "$nexus" job top "$job"; }
until_true 60 "rank 0 computes" top '^ +0 +w1 +0\.(0[1-9]|[1-9].) +[0-9.]+ +1[01][0-9][.0-9]* MiB'
touch "$work/rest"
until_true 60 "rank 0 rests, without its memory" top '^ +0 +w1 +0\.00 +[0-9.]+ +1?[0-9]\.[0-9]+ MiB'
top '^ +0 +w1 +0 +90 % +90 % +512 MiB of 1.00 GiB .* 70 C'
top '^ +w1 +[0-9.]+ +[0-9.]+ .*iB of .*iB'
expect 0 '"usage":.*"celsius":70' "$nexus" job top "$job" --json
expect 0 'w1 +1 +0 % .* 30 C' "$nexus" worker show w1
"$nexus" api read-metrics >"$work/metrics"
grep -Fx "nexus_rank_gpu_busy_ratio{worker=\"w1\",job_id=\"$job\",rank=\"0\",gpu=\"0\"} 0.9" "$work/metrics"
grep -Fx 'nexus_worker_gpu_temperature_celsius{worker="w1",gpu="1"} 30' "$work/metrics"

until_true 120 "the idle GPU is named" \
    expect 0 "1 of 2 GPUs idle: rank 1 has hardly used GPU 1 of w1" "$nexus" job show "$job"

# The killed master returns without its series, and gets those of another one.
killed_ms=$(date +%s%3N)
killed=$(leader)
kill -9 "$(pid_of "$killed")"
has_history() {
    local first_ms
    first_ms=$("$nexus" api get-job-usage "$job" --history --endpoint "$1" | field first_ms)
    [ "${first_ms:-$killed_ms}" -lt $((killed_ms - 30000)) ]
}
mapfile -t endpoints < <(grep -oE 'https://[^"]*' "$dir/client.yaml")
[ ${#endpoints[@]} = 3 ] || fail "the masters: ${endpoints[*]}"
for endpoint in "${endpoints[@]}"; do
    until_true 60 "the whole run at $endpoint" has_history "$endpoint"
done

# A restarted master continues from the clock in the ledger, which can be 30 s behind. The others lose no time.
has_hours() { expect 0 ' 1 +0\.[1-9][0-9] +0\.(0[3-9]|[12].) +-' "$nexus" user list --since 1h --endpoint "${endpoints[${1#m} - 1]}"; }
for master in m1 m2 m3; do [ $master = "$killed" ] || has_hours $master; done
until_true 30 "the hours at $killed" has_hours "$killed"
expect 0 "No job has run" "$nexus" user list --until 1h
expect 65 "since must be before until" "$nexus" user list --since 1h --until 2h
expect 65 'until: "soon" is not a time' "$nexus" user list --until soon
