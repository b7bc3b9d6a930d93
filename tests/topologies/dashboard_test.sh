#!/usr/bin/env bash
# The dashboard in headless Chromium: a job's ranks, curve, output and paths, stopping it,
# draining a worker, the loss of a master, every page on a phone.
. "$(dirname "$0")/lib.sh"
chromium=$(command -v chromium || command -v google-chrome || true)
skip() { echo "skipped: $*"; exit 77; }
[ -n "$chromium" ] || skip "chromium is missing: cmake/packages test"
grep -q NEXUS_DASHBOARD "$build/build.ninja" || skip "this build has no dashboard, because npm was missing"

# Test doubles stand for the driver of the GPUs.
echo busy ok busy ok >"$work/gpus"
unset CUDA_VISIBLE_DEVICES
LD_LIBRARY_PATH=$build/tests/doubles NEXUS_TEST_GPUS=$work/gpus start_cluster --masters 3 --workers 2 --sites 1 >/dev/null
cat >"$work/job.yaml" <<YAML
name: steps
command: [sh, -c, "echo '<img src=x onerror=alert(1)>'; (while sleep 0.3; do echo works; done) & exec $build/tests/stepper 5000 1000000 20"]
gang: {min: 2}
resources: {cpu: 0.1}
aggregation: {shards: 1}
YAML
job=$("$nexus" job submit "$work/job.yaml")
node "$root/tests/topologies/dashboard.mjs" "$chromium" "$nexus" "$job" "$("$nexus" token create alice --role submitter 2>/dev/null)"
