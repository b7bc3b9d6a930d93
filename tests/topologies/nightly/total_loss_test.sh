#!/usr/bin/env bash
# A training with no option for checkpoints continues after kill -9 of every node, and after the loss of all workers with
# their disks. A fixed and an elastic job run side by side.
#   total_loss_test.sh BUILD [fixed|elastic]
# shellcheck source=tests/topologies/lib.sh
. "$(dirname "$0")/../lib.sh"
python=${TORCH_PYTHON:-/usr/bin/python3}
"$python" -c 'import torch' 2>/dev/null || { echo "SKIPPED: $python has no torch (python3-torch)"; exit 77; }
PATH=$(dirname "$python"):$PATH
SAMPLES=20000
start_cluster --masters 3 --workers 4 --sites 1 --cpu 1.5 >/dev/null
for name in w3 w4; do "$nexus" worker drain $name >/dev/null; done

declare -A ranks=([fixed]=2 [elastic]=2:3) reached
jobs=()
for kind in ${2:-fixed elastic}; do
    jobs+=("$("$nexus" job submit "$root/tests/topologies/nightly/survivor.py" --name "$kind" --ranks "${ranks[$kind]}" \
        --cpu 0.5 --env OMP_NUM_THREADS=1 -- "$work/hurry" $SAMPLES)")
done

show() { "$nexus" job show "$1" --json | python3 -Sc "import json, sys; tasks = json.load(sys.stdin)['tasks']; print($2)"; }
attempt() { show "$1" "tasks[0]['attempt']"; }
weights() { "$nexus" job logs "$1" --rank 0 --attempt "$(attempt "$1")" | grep -oE '^weight [0-9]+' | cut -d ' ' -f 2; }
has_weight() { [ "$(weights "$1" | tail -1)" -ge "$2" ]; }
is_copied() { [ "$(show "$1" "max(task['checkpoint']['saved_ms'] for task in tasks)")" -gt "$2" ]; }
has_restarted() { [ "$(attempt "$1")" -gt "$2" ] && weights "$1"; }
explain() { "$nexus" job show "$1"; "$nexus" job logs "$1" | grep -v 'weight [0-9]' | tail -40; }
# await JOB WHAT COMMAND...
await() {
    local end=$((SECONDS + 300))
    until ("${@:3}") >/dev/null 2>&1; do
        [[ $SECONDS -lt $end && $(phase "$1") != failed ]] || fail "waited in vain until $1 $2: $(explain "$1")"
        sleep 2
    done
}

# survive WHAT COMMAND: the jobs make progress, then the command destroys something, and they do not lose that progress.
survive() {
    local job since first
    local -A attempts
    for job in "${jobs[@]}"; do
        reached[$job]=$((${reached[$job]:-0} + 100))
        # The common model is up to two cycles behind that of a rank.
        await "$job" "makes progress" has_weight "$job" $((reached[$job] + 60))
    done
    since=$(date +%s%3N)
    for job in "${jobs[@]}"; do
        await "$job" "has a newer checkpoint on the masters" is_copied "$job" "$since"
        attempts[$job]=$(attempt "$job")
    done
    "$2"
    for job in "${jobs[@]}"; do
        await "$job" "trains after $1" has_restarted "$job" "${attempts[$job]}"
        first=$(weights "$job" | sed -n 1p)
        echo "after $1, $job continues with the weight $first"
        [ "$first" -ge "${reached[$job]}" ] || fail "expected at least ${reached[$job]}: $(explain "$job")"
        reached[$job]=$first
    done
}

kill_every_node() {
    local name pids=()
    for name in m1 m2 m3 w1 w2 w3 w4; do pids+=("$(pid_of $name)"); done
    kill -9 "$(cat "$dir/supervisor.pid")" "${pids[@]}"
    until_true 30 "the nodes have ended" sh -c "! ps -o stat= -p '${pids[*]}' | grep -qv Z"
    start_cluster >/dev/null
}
lose_all_workers() {
    local pids=("$(pid_of w1)" "$(pid_of w2)")
    kill -STOP "${pids[@]}"
    mv "$dir/w1" "$dir/w2" "$work/" # so the supervisor cannot start them again
    kill -9 "${pids[@]}"
    for name in w3 w4; do "$nexus" worker undrain $name >/dev/null; done
}
survive "kill -9 of every node" kill_every_node
survive "the loss of all workers" lose_all_workers

touch "$work/hurry"
for job in "${jobs[@]}"; do
    "$nexus" job watch "$job" --timeout 10m >/dev/null 2>&1 || fail "$(explain "$job")"
    "$nexus" job logs "$job" | grep -oE 'ends with .*' >"$work/ends"
    [ "$(cut -d ' ' -f 3 "$work/ends" | sort -u | wc -l)" = 1 ] || fail "the ranks of $job differ: $(cat "$work/ends")"
    [[ $job != fixed-* ]] || expect 0 "with $((SAMPLES / 2)) " cat "$work/ends" # each step counts once
    # The last attempts have not begun the data again.
    batches=$(awk '{ sum += $5 } END { print sum }' "$work/ends")
    echo "$job has succeeded; its last attempts have trained $batches of $SAMPLES batches"
    [ "$batches" -le $((SAMPLES - reached[$job])) ] || fail "too many batches: $(explain "$job")"
    until_true 60 "the checkpoints are deleted" sh -c "! find '$dir'/w[34]/tasks/$job.* -name '*.state' | grep -q ."
done
