#!/usr/bin/env bash
# Events come as they happen, from every master, and can be continued from any index.
. "$(dirname "$0")/lib.sh"
start_cluster --masters 3 --workers 1
"$nexus" events --follow >"$work/events" 2>&1 &
follower=$!

printf 'name: one\ncommand: [sh, -c, "exit 3"]\nrestart: {attempts: 0}\n' >"$work/job.yaml"
"$nexus" job submit "$work/job.yaml" --wait >/dev/null 2>&1 || true
"$nexus" worker drain w1 --reason "new disk" >/dev/null
until_true 60 "the last event" grep -qE "worker w1 +draining +new disk" "$work/events"
for line in "worker w1 +joined" "job one-1 +queued" "job one-1 +running +every rank has a worker" \
    "job one-1 rank 0 +failed +(worker w[0-9]: )?exited with code 3" "job one-1 +failed"; do
    grep -qE "$line" "$work/events" || fail "no line \"$line\" in $(cat "$work/events")"
done

# All masters give the same events. Those of the topic scaling come at any time, and `next` passes them.
topics=job,rank,worker,master
read_events() { "$nexus" api read-events --topic $topics "$@" | sed -E 's/"next": ?[0-9]+//'; }
first=$(read_events)
for endpoint in $(sed -n 's/^ *- *//p;s/^endpoints: *\[\(.*\)\]/\1/p' "$dir/client.yaml" | tr -d ' "' | tr ',' ' '); do
    [ "$(read_events --endpoint "$endpoint")" = "$first" ] || fail "master $endpoint has other events"
done

# A client that continues after each answer gets every event once.
next=0 count=0
while page=$("$nexus" api read-events --topic $topics --after "$next" --limit 1) && [ "$(grep -c '"index"' <<<"$page")" -gt 0 ]; do
    count=$((count + $(grep -c '"index"' <<<"$page")))
    next=$(field next <<<"$page")
done
[ "$count" = "$(grep -c '"index"' <<<"$first")" ] || fail "$count events, one after the other"
# Any HTTP client can follow them, and continue after the last one that it has received.
endpoint=$(grep -oE 'https://[^"]*' "$dir/client.yaml" | head -1)
stream() {
    curl -sN --max-time 120 --cacert "$dir/authority.pem" -H "Authorization: Bearer $(sed -n 's/^token: //p' "$dir/client.yaml" | tr -d '"')" "$@"
}
stream -H "Accept: text/event-stream" "$endpoint/api/v1/events" >"$work/stream" &
curl=$!
until_true 60 "the old events" grep -q '"state":"draining"' "$work/stream"
"$nexus" worker undrain w1 >/dev/null
is_undrained() { [[ $(<"$work/stream") == *'"state":"draining"'*'"state":"active","message":""}'*$'\nid: '* ]]; }
until_true 60 "the new event" is_undrained
kill "$curl"
last=$(sed -n 's/^id: //p' "$work/stream" | tail -n 1)
stream -H "Accept: text/event-stream" -H "Last-Event-ID: $last" "$endpoint/api/v1/events" >"$work/more" &
curl=$!
printf 'name: two\ncommand: [echo, hello]\n' >"$work/two.yaml"
"$nexus" job submit "$work/two.yaml" >/dev/null
until_true 60 "the job" grep -q '"name":"two-2".*"state":"succeeded"' "$work/more"
kill "$curl"
! grep -q '"topic":"worker"' "$work/more" || fail "old events came again: $(cat "$work/more")"
[ "$(stream -H "Accept: text/event-stream" "$endpoint/api/v1/jobs/two-2/lines" | grep -c "^data: 0.0 .* hello$")" = 1 ] ||
    fail "the output is not streamed"
# A complete stream has a last id, and the answer to that id stops an EventSource.
for path in jobs/two-2/lines jobs/two-2; do
    stream -i -H "Accept: text/event-stream" "$endpoint/api/v1/$path" >"$work/whole"
    grep -q '^X-Accel-Buffering: no' "$work/whole" || fail "nginx would buffer $path"
    last=$(sed -n 's/^id: *//p' "$work/whole" | tail -1)
    expect 0 '^HTTP/1.1 204' stream -i -H "Accept: text/event-stream" -H "Last-Event-ID: $last" "$endpoint/api/v1/$path"
done

printf 'name: three\ncommand: [sleep, "600"]\n' >"$work/three.yaml"
"$nexus" job submit "$work/three.yaml" >/dev/null
until_true 60 "the job in nexus top" expect 0 "three-3 +running" "$nexus" top
expect 0 "^w1 +site-1 +active +1 " "$nexus" top

expect 65 "topic: expected job, rank, worker, master, anomaly, site or scaling" "$nexus" events --topic jobs
expect 0 '"state":"active"' "$nexus" events --topic worker --tail 1 --json
kill "$follower"
