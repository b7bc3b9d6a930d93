#!/usr/bin/env bash
# The soak of random_faults_test.sh on four homes with slow, lossy links, and with a model that needs seconds to travel.
#   FAULT_RUNS=10 FAULT_KINDS='fixed elastic' FAULT_SEED=1 slow_faults_test.sh BUILD
# All runs share one cluster. The masters are in a fifth site, whose link has no limit.
# shellcheck source=tests/topologies/wan.sh
. "$(dirname "$0")/../wan.sh"
python=${TORCH_PYTHON:-/usr/bin/python3}
"$python" -c 'import torch' 2>/dev/null || { echo "SKIPPED: $python has no torch (python3-torch)"; exit 77; }
homes=(home-1 home-2 home-3 home-4)

# A node that was killed returns, as under a supervisor.
start_at() {
    # shellcheck disable=SC2016 # the inner shell expands it
    nsenter --net="/run/netns/$1" -- bash -c 'while true; do "$@"; sleep 1; done' supervisor "${@:2}" 2>/dev/null &
    wan_started+=($!)
}
kill_sites() {
    local site
    finish_wan
    for site in "${wan_sites[@]}"; do ip netns pids "$site" | xargs -r kill -9 2>/dev/null || true; done
}

start_wan hq "${homes[@]}"
at_exit kill_sites
start_masters hq hq hq
for number in 1 2 3 4; do
    set_link "home-$number" up rate_kbit=$((2000 * (number + 1))) queue_kib=96 delay_ms=10 loss_percent=0.1
    set_link "home-$number" down rate_kbit=$((10000 * (number + 1))) queue_kib=256 delay_ms=10
    start_worker "home-$number" "w$number" 1
done
until_true 60 "all workers" workers_are_up w1 w2 w3 w4

# shellcheck disable=SC2086 # a list of words
at hq env FAULT_CLUSTER="$dir" python3 "$(dirname "$0")/random_faults.py" "$build/nexus" "$python" "$work" \
    "${FAULT_SEED:-$((1 + ${NIGHTLY_DAY:-0} % 4 * 2))}" "${FAULT_RUNS:-2}" ${FAULT_KINDS:-fixed elastic}
