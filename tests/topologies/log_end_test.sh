#!/usr/bin/env bash
# A worker is drained, or stops, only when the master has the end of each log. What a copy lacks is explained.
. "$(dirname "$0")/lib.sh"
start_cluster --masters 1 --workers 3 --sites 3 >/dev/null
supervisor=$(cat "$dir/supervisor.pid")
kill -STOP "$supervisor" # it would start the workers again
at_exit "kill -CONT $supervisor"

# submit NAME WORKER COMMAND: runs the command on that worker, and sets id.
submit() {
    local site
    site=$("$nexus" worker show "$2" --json | field site)
    echo "{name: $1, sites: [$site], command: '$3'}" >"$work/job.yaml"
    id=$("$nexus" job submit "$work/job.yaml")
}

# end SIGNAL WORKER: the worker is gone afterwards.
end() {
    local pid
    pid=$(pid_of "$2")
    kill "-$1" "$pid"
    until_true 90 "the end of $2" eval "! grep -qs '^State:.[^Z]' /proc/$pid/status"
    "$nexus" worker remove "$2" --force >/dev/null
}

# The copy of a run that still writes is behind when its worker crashes.
submit crashed w1 "test -e $work/ran && exit; touch $work/ran; seq 130000; sleep 600"
crashed=$id
until_true 30 "the output of $id" grep -rqx 130000 "$dir/w1/logs/$id"
until_true 30 "the start of $id" expect 0 running phase "$id"
kill -KILL "$(pid_of w1)"
flock "$dir/w1/node.lock" true
"$nexus" worker --config "$dir/w1/worker.yaml" >"$work/w1.log" 2>&1 &
at_exit "kill -KILL $! 2>/dev/null"
disown
until_succeeded 60 "$id"

submit drained w1 'seq 130000; echo accuracy 0.93'
until_succeeded 30 "$id"
expect 0 "w1 is drained" "$nexus" worker drain w1 --wait
end KILL w1
"$nexus" job logs "$id" >"$work/log" 2>&1
{ seq 130000; echo accuracy 0.93; } | cmp - "$work/log" || fail "the log of a drained worker is not whole"
"$nexus" job logs "$crashed" --attempt 0 >"$work/log" 2>"$work/said"
seq 130000 | cmp - "$work/log" || fail "a log from before the crash is not whole"

# This log is longer than the copy.
submit stopped w2 'trap "seq 400000; echo saved; exit" TERM; echo ready; sleep 600 & wait'
until_logged 30 ready "$id"
end TERM w2
"$nexus" job logs "$id" --attempt 0 >"$work/log" 2>"$work/said"
[ "$(tail -1 "$work/log")" = saved ] || fail "the log of a stopped worker ends with $(tail -1 "$work/log")"
expect 0 "older output are missing: worker w2 is gone.*output.copy" cat "$work/said"
! grep -E "rotation|the end of the output|middle|Start the worker" "$work/said" || fail "a false warning"

submit killed w3 'echo ready; sleep 600'
until_true 30 "the copy of $id" grep -rq ready "$dir/m1/logs/$id"
end KILL w3
expect 0 "warning: the end of the output may be missing: worker w3 is gone" "$nexus" job logs "$id" --attempt 0

# A copy that has fallen behind has a gap: here, in the middle of a line.
copy=$dir/m1/logs/$id/0.0
printf half >>"$copy/$(printf %020d 0)"
echo rest >"$copy/$(printf %020d 110)"
"$nexus" job logs "$id" --attempt 0 >"$work/log" 2>"$work/said"
printf 'ready\nhalf\n[nexus: 100 bytes of output are missing here]\nrest\n' | cmp - "$work/log" || fail "a gap has no mark"
expect 0 "in the middle of the output are missing" cat "$work/said"
