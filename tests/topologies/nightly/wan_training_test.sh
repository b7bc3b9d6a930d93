#!/usr/bin/env bash
# A training runs over two sites at a round trip of 100 ms, and fills the uplink of the second one, whose router
# has a deep queue. The masters see both workers all the time. Then the second site loses its connection for several
# seconds: the ranks run on, and the training goes on where it was.
. "$(dirname "$0")/../wan.sh"
minutes=${2:-5} seed=${3:-$RANDOM} RANDOM=$seed # of further cuts, which last 1 to 20 seconds
start_wan hq home
set_link home up delay_ms=50
set_link home down delay_ms=50
start_masters hq
start_worker hq w1
start_worker home w2
until_true 60 "both workers" workers_are_up w1 w2
set_link home up rate_kbit=5000 queue_kib=1024 delay_ms=50
start_training 2 50000
steps() { grep -c ^step "$work/out.1"; }
began=$(steps)
sleep 12
echo "full uplink: $((($(steps) - began) * 5)) steps a minute"
is_beyond() { [ "$(steps)" -gt "$1" ]; }
until_true 30 "the training advances" is_beyond $((began + 3))
grep "worker is lost" "$dir/m1/node.log" && fail "a worker was taken for lost"

survives_cut() {
    cut_site home
    sleep "$1"
    before=$(steps)
    mend_site
    until_true 60 "the training goes on after a break of $1 s (seed $seed)" is_beyond $((before + 3))
}
survives_cut 6
for ((last = SECONDS + minutes * 60; SECONDS < last; )); do
    set_link home up rate_kbit=20000 queue_kib=512 delay_ms=40 loss_percent=1
    set_link home down delay_ms=40 loss_percent=1
    sleep $((5 + RANDOM % 20))
    survives_cut $((1 + RANDOM % 20))
done
[ "$(cat "$work"/out.? | grep -c "^rank")" = 2 ] || fail "a rank was started again: $(grep -h ^rank "$work"/out.?)"
end_training
