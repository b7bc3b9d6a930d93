#!/usr/bin/env bash
# `nexus job show`, `nexus job top` and the dashboard show the size of an elastic job, who came and went, and the shares
# and the steps of its ranks. All vacant ranks take one line.
# shellcheck source=tests/topologies/lib.sh
. "$(dirname "$0")/lib.sh"
start_cluster --masters 1 --workers 3 --sites 1 --cpu 1 >/dev/null
cd "$work"
cat >rank.py <<'PY'
import os, sys, time, nexus
from nexus.elastic import Coordinator
group = nexus.join()
coordinator = Coordinator(group, model=1, seed=1, fragments=1)
while not (status := coordinator.wait(1)).timeline:
    if status.is_founder:
        coordinator.begin_timeline(None)
        coordinator.publish_timeline()
coordinator.train(True)
coordinator.trained(None, 100 * (group.rank + 1))
began = time.monotonic()
while not os.path.exists(sys.argv[1]) and not group.stopping:
    time.sleep(0.1)
    group.count_steps(1, 1000 + round(time.monotonic() - began), 4000)
    if group.rank == 0 and os.path.exists(sys.argv[1] + "-soon"):
        coordinator.trained(None)
coordinator.close()
sys.exit(group.stopping)
PY
job=$("$nexus" job submit rank.py --ranks 2:200 --cpu 1 -- "$work/end")
shows() { until_true 60 "job $1 shows $2" expect 0 "$2" "$nexus" job "$1" "$job"; }
shows show "^Shares in all 600 batches"
shows show "^Size +3 \(min 2, max 200\)$"
shows top "^$job running, size 3 \(min 2, max 200\)"
expect 0 " 2 to 200 " "$nexus" job list
"$nexus" job metrics "$job" --json | (! grep batches) || fail "the counts are listed as metrics"

find_worker() { "$nexus" job top "$job" | awk '/^ +2 +w[0-9] .* 50.0 % +300 / { print $2 }' >worker && [ -s worker ]; }
until_true 60 "the worker of rank 2" find_worker
worker=$(<worker)
"$nexus" worker drain "$worker" >/dev/null
shows show "^  and 198 vacant$"
for view in show top; do
    shows $view "^ +2 +$worker +50.0 % +300 +-$"
    shows $view ":[0-9]{2} +2 +joined +worker $worker"
    shows $view ":[0-9]{2} +2 +left +worker $worker.*; 2 ranks run$"
    [ "$("$nexus" job $view "$job" | wc -l)" -lt 100 ] || fail "job $view is too long"
done

chromium=$(command -v chromium || command -v google-chrome || true)
if [ -n "$chromium" ] && grep -q NEXUS_DASHBOARD "$build/build.ninja"; then
    node "$root/tests/topologies/elastic_views.mjs" "$chromium" "$nexus" "$job"
fi

touch end-soon
shows top "^Rank 0 trains [0-9.]+ batches a second\.$"
touch end
"$nexus" job watch "$job" >/dev/null
shows show "^ +2 +$worker +[0-9.]+ % +300$"
