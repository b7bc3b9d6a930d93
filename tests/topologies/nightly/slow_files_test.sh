#!/usr/bin/env bash
# Files travel over an uplink of 1 Mbit/s, to the masters and back to a worker beside the user. Meanwhile the
# workers there keep their connections. Then the link is cut while files and outputs travel: nothing is lost, and
# no rank starts twice.
. "$(dirname "$0")/../wan.sh"
start_wan hq home
for direction in up down; do set_link home $direction rate_kbit=1000 delay_ms=20 queue_kib=256; done
start_masters hq hq hq
start_worker home w1
start_worker home w2
until_true 60 "the workers" workers_are_up w1 w2

mkdir "$work/home"
cd "$work/home"
head -c 4000000 /dev/urandom >data
cat >run.sh <<'SH'
sha256sum <data
head -c 1500000 /dev/urandom >result
sha256sum <result
SH
submit() { at home "$build/nexus" job submit run.sh --files data --outputs result "$@"; }
ends() { cat "$dir"/w?/node.log | grep -c "peer disconnected" || true; }
runs() { cat "$dir"/w?/node.log | grep -c "task is running" || true; }

before=$(ends)
submit --name calm >/dev/null || fail "the files could not be sent"
[ "$(ends)" = "$before" ] || fail "workers have lost their connections while files were sent"
until_succeeded 120 calm-1

# cut: the link is down for 15 seconds.
cut() { cut_site home; sleep 15; mend_site; }
head -c 4000000 /dev/urandom >data
submit --name cut >"$work/cut" 2>&1 & upload=$!
sleep 10 # it takes about 40 seconds
cut
wait $upload || fail "the files could not be sent: $(cat "$work/cut")"
sleep 5 # the worker fetches them now
cut
matches=2 until_logged 120 . cut-2 # it has written its result
cut
until_succeeded 120 cut-2
[ "$(runs)" = 2 ] || fail "a rank was started again"
"$nexus" job fetch cut-2 --rank 0 "$work/fetched" >/dev/null
expected=$(sha256sum <data && sha256sum <"$work/fetched/result")
[ "$("$nexus" job logs cut-2)" = "$expected" ] || fail "files were damaged on their way"
