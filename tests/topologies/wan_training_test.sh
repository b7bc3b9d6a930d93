#!/usr/bin/env bash
# A training runs over two sites at a round trip of 100 ms, and fills the uplink of the second one, whose router
# has a deep queue. The masters see both workers all the time. Then the second site loses its connection for several
# seconds: the ranks run on, and the training goes on where it was.
. "$(dirname "$0")/wan.sh"
start_wan hq home
set_link home up delay_ms=50
set_link home down delay_ms=50
start_masters hq
start_worker hq w1
start_worker home w2
until_true 60 "both workers" workers_are_up w1 w2
set_link home up rate_kbit=5000 queue_kib=1024 delay_ms=50
start_training 2 100000
steps() { grep -c ^step "$work/out.1"; }
began=$(steps)
sleep 12
echo "full uplink: $((($(steps) - began) * 5)) steps a minute"
is_beyond() { [ "$(steps)" -gt "$1" ]; }
until_true 30 "the training advances" is_beyond $((began + 3))
grep "worker is lost" "$dir/m1/node.log" && fail "a worker was taken for lost"

cut_site home
sleep 6
before=$(steps)
mend_site
began=$SECONDS
until_true 60 "the training goes on" is_beyond $((before + 3))
echo "it goes on after $((SECONDS - began)) s"
[ "$(cat "$work"/out.? | grep -c "^rank")" = 2 ] || fail "a rank was started again: $(grep -h ^rank "$work"/out.?)"
end_training
