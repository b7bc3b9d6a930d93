#!/usr/bin/env bash
# The output of jobs: of 64 ranks at once, over restarts, from a time on.
. "$(dirname "$0")/lib.sh"
start_cluster --masters 3 --workers 3 --sites 2 >/dev/null

# Every line of every rank comes once, with its rank, and the lines are in the order of time.
cat >"$work/many.yaml" <<'YAML'
name: many
command: [sh, -c, "for i in $(seq 100); do echo line $i of rank $NEXUS_RANK; done; sleep 1; printf end"]
gang: {min: 64}
placement: spread
resources: {cpu: 0.01}
YAML
"$nexus" job submit "$work/many.yaml" >/dev/null
"$nexus" job logs many-1 --follow --timestamps >"$work/followed"
[ "$(wc -l <"$work/followed")" = 6464 ] || fail "64 ranks have $(wc -l <"$work/followed") lines"
for rank in 0 7 63; do
    grep -E "^rank +$rank \| " "$work/followed" | cut -d' ' -f4- | sed -E 's/^.*Z //' >"$work/one"
    { seq -f "line %.0f of rank $rank" 100; echo end; } | diff - "$work/one" || fail "rank $rank has other lines"
done
"$nexus" job logs many-1 --timestamps | grep -oE "[0-9-]+T[0-9:.]+Z" | sort -c || fail "the lines are not in order"
[ "$("$nexus" job logs many-1 --tail 2 | wc -l)" = 128 ] || fail "--tail 2 has other lines"
expect 0 "^line 100 of rank 5$" "$nexus" job logs many-1 --rank 5 --tail 2
[ "$("$nexus" job logs many-1 --since 1h | wc -l)" = 6464 ] || fail "--since 1h has other lines"
[ -z "$("$nexus" job logs many-1 --since 2035-01-01)" ] || fail "there are lines from the future"
expect 65 "not a time; write for example" "$nexus" job logs many-1 --since yesterday

# --follow continues when ranks are restarted, and tells so.
cat >"$work/again.yaml" <<'YAML'
name: again
command: [sh, -c, "echo run $NEXUS_ATTEMPT; until [ -e $GO ]; do sleep 0.1; done; test $NEXUS_ATTEMPT = 1 || test $NEXUS_RANK = 0"]
gang: {min: 2}
placement: spread
restart: {attempts: 2, delay: 100ms}
YAML
"$nexus" job submit "$work/again.yaml" --env "GO=$work/go" >/dev/null
"$nexus" job logs again-2 --follow >"$work/followed" 2>&1 &
until_true 60 "--follow shows the first run" grep -qx "rank 1 | run 0" "$work/followed"
touch "$work/go"
wait $!
for text in "^rank 0 \| run 0$" "^rank 1 \| run 0$" "^rank 1 \| run 1$" "rank 1 was restarted \(attempt 1\)"; do
    grep -qE "$text" "$work/followed" || fail "--follow does not show $text: $(cat "$work/followed")"
done
expect 0 "^rank 1 \| run 0$" "$nexus" job logs again-2 --attempt 0

# --wait on a failed job prints the reason, and the last lines of the rank that has failed.
cat >"$work/broken.yaml" <<'YAML'
name: broken
command: [sh, -c, "seq 40; test $NEXUS_RANK = 1 || exec sleep 60; echo \"KeyError: 'x'\" >&2; exit 3"]
gang: {min: 3}
placement: spread
restart: {attempts: 0}
YAML
broken=0
"$nexus" job submit "$work/broken.yaml" --wait >"$work/said" || broken=$?
[ $broken = 1 ] || fail "the exit code of a failed job is $broken"
grep -qE "^rank 1 failed on worker w[1-3]: exited with code 3$" "$work/said" || fail "no reason: $(cat "$work/said")"
{ seq 22 40; echo "KeyError: 'x'"; } | sed 's/^/    /' | diff - <(tail -20 "$work/said") || fail "other last lines"

# The masters have the output of workers that are gone: all of an ended run, and all but the last seconds of a
# running one.
cat >"$work/gone.yaml" <<'YAML'
name: gone
command: [sh, -c, "i=0; while :; do echo step $i; i=$((i + 1)); sleep 0.1; done"]
gang: {min: 3}
placement: spread
restart: {replace_lost: false}
YAML
"$nexus" job submit "$work/gone.yaml" >/dev/null
until_logged 60 "^step 50$" gone-4 --rank 1
on=$("$nexus" job show gone-4 | awk '$1 == 1 { for (i = 1; i <= NF; i++) if ($i ~ /^w[123]$/) print $i }' | head -1)
copied() { for m in m1 m2 m3; do grep -rqx "step 25" "$dir/$m/logs/gone-4/1.0" || return 1; done; }
until_true 10 "the masters' copies" copied
kill -STOP "$(pid_of "$on")"
until_true 30 "$on is lost" expect 0 "^$on +[^ ]+ +lost" "$nexus" worker list
# Each master has its own time limit for a worker.
until_true 60 "the lines of the copy" expect 69 "^rank 1 \| step [0-9]+$" "$nexus" job logs gone-4
expect 0 "^step 25$" "$nexus" job logs gone-4 --rank 1
"$nexus" job logs many-1 --rank 63 --tail 2 >/dev/null || fail "the output of many-1 is gone with $on"
[ "$("$nexus" job logs many-1 | wc -l)" = 6464 ] || fail "a part of the output of many-1 is gone with $on"
kill -CONT "$(pid_of "$on")"
"$nexus" job stop gone-4 >/dev/null

# The end of a job is pushed to the waiting command.
printf 'name: short\ncommand: [sleep, "0.015"]\n' >"$work/short.yaml"
for _ in $(seq 30); do
    "$nexus" job submit "$work/short.yaml" --wait | {
        read -r _
        begun=${EPOCHREALTIME/./}
        cat >/dev/null
        echo $(((${EPOCHREALTIME/./} - begun) / 1000))
    } >>"$work/times"
    [ "$(tail -1 "$work/times")" -ge 400 ] || break
done
[ "$(tail -1 "$work/times")" -lt 400 ] || fail "--wait on a job of 15 ms takes" $(cat "$work/times") "ms"

# --follow says why there is no output yet.
printf 'name: large\ncommand: ["true"]\ngang: {min: 500}\n' >"$work/large.yaml"
large=$("$nexus" job submit "$work/large.yaml")
until_true 30 "the reason of $large" \
    expect 124 "$large is queued: needs 500 ranks" timeout 5 "$nexus" job logs "$large" --follow

# While a rank waits for its restart, its last output is shown.
printf 'name: pause\ncommand: [sh, -c, "echo before; exit 1"]\nrestart: {attempts: 1, delay: 1m}\n' >"$work/pause.yaml"
pause=$("$nexus" job submit "$work/pause.yaml")
waits() { "$nexus" job show "$pause" | grep -qE "^ +0 +assigned +1 "; }
until_true 20 "the rank of $pause waits for its restart" waits
expect 0 "^before$" "$nexus" job logs "$pause"
expect 0 "^before$" "$nexus" api read-job-logs "$pause"
