#!/usr/bin/env bash
# A rank that exceeds its memory is killed with that reason, and its neighbour runs on. A worker whose
# configuration is older than that feature only warns.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/lib.sh"
start_cluster --masters 1 --workers 1 --sites 1 >/dev/null

# Each of so many processes fills so many MiB, and waits for a file.
cat >"$work/fill.py" <<'END'
import os, sys, time
for _ in range(int(sys.argv[1]) - 1):
    if os.fork() == 0:
        os.setsid()
        break
block = b"x" * (int(sys.argv[2]) << 20)
while not os.path.exists(sys.argv[3]):
    time.sleep(0.1)
END

# submit NAME MEMORY PROCESSES MIB
submit() {
    cat >"$work/$1.yaml" <<END
name: $1
command: [python3, $work/fill.py, "$3", "$4", $work/$1.end]
resources: {cpu: 0.1, memory: $2}
restart: {attempts: 0}
END
    "$nexus" job submit "$work/$1.yaml"
}
shows() { expect 0 "$2" "$nexus" job show "$1"; }

# The first job of a new cluster is over at once, and has its reason and its peak, too.
first=$(submit first 16MiB 1 40)
expect 1 "OutOfMemory" "$nexus" job watch "$first"
shows "$first" "^Memory +[0-9.]+ MiB at the peak"

# While a rank runs, the masters may know only 8/9 of its peak.
neighbour=$(submit neighbour 128MiB 1 56)
unlimited=$(submit unlimited 0 1 115)
until_true 60 "the peak of a job that runs" shows "$neighbour" "^Memory +[56][0-9.]+ MiB at the peak, 128"
until_true 60 "the peak of a job without a limit" shows "$unlimited" "^Memory +1[0-9.]+ MiB at the peak$"
greedy=$(submit greedy 100MiB 3 40) # no process is above the limit by itself
until_ended 60 "$greedy" failed
shows "$greedy" "OutOfMemory: rank 0: out of memory: (used 1.* MiB, but asked for 100|needed more than the 100)"
shows "$greedy" "^Memory +1[0-9.]+ MiB at the peak, 100(\.0)? MiB asked for"
touch "$work/neighbour.end" "$work/unlimited.end"
expect 0 succeeded "$nexus" job watch "$neighbour"
expect 0 succeeded "$nexus" job watch "$unlimited"
shows "$neighbour" "^Memory +[56][0-9.]+ MiB at the peak"
expect 1 "" grep -q over_memory <("$nexus" events --tail 1000)

"$nexus" down >/dev/null
sed -i '/memory_limit/d' "$dir/w1/worker.yaml"
"$nexus" up --dir "$dir" --detach >/dev/null
tolerated=$(submit tolerated 32MiB 1 60)
until_true 60 "the warning" shows "$tolerated" "^Warning +rank 0 .*(asked for 32|the 32).*raise resources.memory"
touch "$work/tolerated.end"
expect 0 succeeded "$nexus" job watch "$tolerated"
expect 0 "^1$" grep -c over_memory <("$nexus" events --name "$tolerated")
expect 0 "more memory than it asked for.*memory_limit: enforce" cat "$dir/w1/node.log"

# A worker without a configuration file enforces when it is new, and keeps its mode afterwards.
endpoint=$(field api < <("$nexus" status --json))
token=$("$nexus" worker token)
# start_and_stop TEXT OPTION...: the worker logs that text.
start_and_stop() {
    local text=$1 pid found=0
    shift
    env -u NEXUS_DIR "$nexus" worker --master "$endpoint" --token "$token" --name own --dir "$work/own" --lane none "$@" \
        >"$work/own.log" 2>&1 &
    pid=$!
    (until_true 60 "$text" grep -q "$text" "$work/own.log") || found=$?
    kill "$pid"
    wait "$pid" || true
    [ $found = 0 ] || fail "$(cat "$work/own.log")"
    rm "$work/own.log"
}
expect 65 "expected total, enforce or warn" "$nexus" worker --master "$endpoint" --dir "$work/own" --memory-limit on
start_and_stop "memory are killed"
sed -i '/memory_limit/d' "$work/own/worker.yaml"
start_and_stop "only get a warning"
start_and_stop "memory are killed" --memory-limit enforce
start_and_stop "memory are killed"
