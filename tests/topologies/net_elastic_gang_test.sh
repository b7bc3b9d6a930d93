#!/usr/bin/env bash
# An elastic job starts in one home behind NAT. Two other homes join it later, through tunnels. Then the first one is cut
# off, with rank 0 and the first aggregator. The others continue with the same parameters, and rank 0 returns to save them.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/internet.sh"

add_public server 1
drop_new server input tcp dport != 7443
for n in 1 2 3; do
    add_router "home$n" "1$n" 192.168.1
    add_private "home$n" "w$n" 192.168.1.10
done
start_master server 198.51.100.1
start_worker w1 home1
cat >"$work/train.py" <<'PYTHON'
import array, os, pathlib, sys, time, nexus
group, steps = nexus.join(), pathlib.Path(sys.argv[1])
weights, gradient = array.array("f", [0] * 100), array.array("f", [-1] * 100)
group.parameters(weights)
while not (steps / "end").exists():
    group.push_pull(gradient, weights, learning_rate=1, momentum=0)
    with (steps / str(group.rank)).open("a") as out:
        print(int(weights[0]), file=out)
    time.sleep(0.3)
if group.rank == 0:
    pathlib.Path("result").write_text(str(int(weights[0])))
PYTHON
job=$(admin job submit "$work/train.py" --ranks 1:4 --shards 1 --outputs result --env PATH=/usr/bin -- "$work/steps")
touch "$work"/steps/{0,1,2}
has_made() { [ "$(wc -l <"$work/steps/$1")" -ge "$2" ]; }
continues() { until_true 90 "steps of rank $1" has_made "$1" $(($(wc -l <"$work/steps/$1") + 3)); }
continues 0

for n in 2 3; do
    start_worker "w$n" "home$n"
    continues $((n - 1))
done
until_true 60 "the second copy" expect 0 "ready, .*on 2 workers" admin job show "$job"
nexus_as="admin" until_event 60 "rank 2 +joined +worker w3; 3 ranks run"

before=$(tail -n 1 "$work/steps/0")
cut_off home1
nexus_as="admin" until_event 90 "rank 0 +lost +worker w1: .*; 2 ranks run"
continues 1
continues 2
until_true 60 "the job runs" expect 0 "^Phase +running" admin job show "$job"

last=$(tail -n 1 "$work/steps/1")
[ "$last" -gt "$before" ] || fail "the parameters were $before, and are $last now"
kill -9 "$(pid_of w1)"
touch "$work/steps/end"
expect 0 "rank 0 has succeeded" admin job watch "$job" --timeout 2m
admin job fetch "$job" --rank 0 "$work/fetched"
[ "$(cat "$work/fetched/result")" -ge "$last" ] || fail "rank 0 has saved old parameters"
admin job logs "$job"
