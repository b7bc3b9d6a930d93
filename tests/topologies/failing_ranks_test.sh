#!/usr/bin/env bash
# Ranks that fail: errors that no restart mends, and a broken worker. All Python ranks have one hash seed.
. "$(dirname "$0")/lib.sh"
start_cluster --masters 1 --workers 2 --sites 1 --cpu 2

# run STATUS NAME COMMAND FIELDS: runs a job to its end, and sets $id.
number=0
run() {
    printf 'name: %s\ncommand: %s\nrestart: {delay: 100ms}\n%s\n' "$2" "$3" "${4:-}" >"$work/job.yaml"
    expect "$1" "" "$nexus" job submit "$work/job.yaml" --wait
    id=$2-$((++number))
}
runs() { "$nexus" job show "$id" --json | grep -o '"worker_name": *"[^"]*"' | cut -d '"' -f 4 | xargs; }

hash='[python3, -c, "print(hash(\"a\"))"]'
run 0 hash "$hash" 'gang: {min: 2}'
for rank in 0 1; do
    expect 0 "^$(PYTHONHASHSEED=0 python3 -c 'print(hash("a"))')$" "$nexus" job logs "$id" --rank $rank
done
run 0 hash "$hash" 'env: {PYTHONHASHSEED: "7"}'
expect 0 "^$(PYTHONHASHSEED=7 python3 -c 'print(hash("a"))')$" "$nexus" job logs "$id"

# The error follows more output than a pipe holds.
run 1 usage '[python3, -c, "import argparse; print(99999 * \"ab\"); argparse.ArgumentParser().parse_args()", --x]'
expect 0 "code 2: -c: error: unrecognized arguments: --x; a restart has not helped" "$nexus" job show "$id"
expect 0 "^(w1 w2|w2 w1)$" runs

run 1 refusal '[sh, -c, "exit 78"]'
expect 0 "^w.$" runs

# The first three attempts stay on one worker.
run 0 broken "[python3, -c, \"import os; assert os.environ['NEXUS_ATTEMPT'] == '3', 'NaN'\"]"
expect 0 "^(w1 w1 w1 w2|w2 w2 w2 w1)$" runs
broken=$(runs | cut -d ' ' -f 1)
expect 0 "^Marked +rank 0 of job $id kept failing here.*: AssertionError: NaN$" "$nexus" worker show "$broken"
expect 0 "^$broken .*marked: " "$nexus" worker list
expect 0 "worker $broken +marked " "$nexus" events
"$nexus" worker undrain "$broken" >/dev/null
expect 0 "worker $broken +unmarked " "$nexus" events
