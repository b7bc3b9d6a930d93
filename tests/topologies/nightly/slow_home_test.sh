#!/usr/bin/env bash
# Nothing that others wait for crosses a slow uplink. The home "slow" has 1 Mbit/s, and three others have 10.
# 1. It runs rank 0, and a worker beside the master serves. The other homes give the first model.
# 2. Without that worker, the uplink of a home falls to 1 Mbit/s. Its aggregators leave, and no rank restarts.
# shellcheck source=tests/topologies/wan.sh
. "$(dirname "$0")/../wan.sh"
rank=$(realpath "$(dirname "$0")/merging_rank.py")
set_home() { # SITE KBIT
    set_link "$1" up rate_kbit="$2" queue_kib=$((32 + $2 * 12 / 1000)) delay_ms=7
    set_link "$1" down rate_kbit=50000 queue_kib=512 delay_ms=7
}
start_wan slow b c d hub
start_masters hub
set_home slow 1000
for home in b c d; do set_home "$home" 10000; done
for home in slow b c d; do start_worker "$home" "w$home" 2>/dev/null; done
start_worker hub whub 0.5 2>/dev/null
until_true 60 "the workers" workers_are_up wslow wb wc wd whub
has_links() { [ "$("$nexus" site list | grep -cE '^[a-z]+ +[0-9.]+ .iB/s +[0-9.]+ .iB/s$')" = 5 ]; }
until_true 120 "the tests of the links" has_links

shows() { "$nexus" job show "$job" | grep -E "$1"; }
count_sent() { at "$1" cat /proc/net/dev | awk '$1 == "wan:" {print $10}'; }
lacks_aggregators() { shows '^Aggregators: 8/8 ready, each' && ! shows "^ +[0-9]+ +[a-z]+ +[0-9]+ +$1 "; }
end_job() {
    touch "$work/end"
    "$nexus" job watch "$job" >/dev/null || fail "the training: $("$nexus" job show "$job")"
    if shows ' succeeded +[1-9]'; then fail "a rank has restarted"; fi
}

expect 0 'slow .*much slower uplink' "$nexus" job submit "$rank" --ranks 2:3 --cpu 2 --dry-run

touch "$work/end"
before=$(count_sent slow)
job=$("$nexus" job submit "$rank" --ranks 4:4 --cpu 2 --near slow -- 2000000 "$work/end")
end_job
shows '^ +0 +succeeded .* wslow ' >/dev/null || fail "rank 0 is not in the slow home"
sent=$(($(count_sent slow) - before))
echo "the slow home has sent $sent bytes for a first model of 8 MB"
((sent < 256 * 1024)) || fail "the slow home has given a part of the first model"

rm "$work/end"
job=$("$nexus" job submit "$rank" --ranks 2:4 --cpu 2 --site slow --site b --site c --site d -- 500000 "$work/end")
until_logged 120 'version 3$' "$job"
lacks_aggregators wslow >/dev/null || fail "the slow home has aggregators: $("$nexus" job show "$job")"
shows '^ +3 +running .* wslow ' >/dev/null || fail "the slow home does not have the last rank"
if lacks_aggregators wb >/dev/null; then fail "home b has no aggregator to lose"; fi
set_home b 1000
slowed=$SECONDS
until_true 300 "the aggregators leave home b" lacks_aggregators wb
echo "they have left after $((SECONDS - slowed)) s"
expect 0 'on worker w[cd]: the uplink of site b is [0-9]+ times as slow' "$nexus" events
version=$("$nexus" job logs "$job" | grep -E ' version [0-9]+$' | awk '$NF > n {n = $NF} END {print n}')
until_logged 120 "version $((version + 5))$" "$job"
"$nexus" events | grep aggregator
if "$nexus" events | grep 'aggregator.* worker wslow'; then fail "aggregators have moved to the slow home"; fi
end_job
