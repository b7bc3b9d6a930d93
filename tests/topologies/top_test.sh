#!/usr/bin/env bash
# `nexus job top` names the rank that keeps the others waiting: first one that computes longer, then one that hangs.
. "$(dirname "$0")/lib.sh"
start_cluster --masters 1 --workers 2
cat >"$work/job.yaml" <<END
name: slow
command: [sh, -c, 'exec "$build/tests/trainer" 200000 "$work/end" \$((10 + 190 * (NEXUS_RANK == 2)))']
gang: {min: 3}
placement: spread
aggregation: {shards: 2}
END
job=$("$nexus" job submit "$work/job.yaml")
says() { "$nexus" job top "$job" | head -1 | grep -E "$1"; }
until_true 60 "the slow rank" says "^Rank 2 is the slowest: the other ranks wait [12][0-9][0-9] ms of each [2-9][0-9][0-9] ms round\.$"

# If another process stands still, the slow rank waits too. Then the next measurement counts.
has_figures() {
    "$nexus" job top "$job" --json >"$work/profile.json" && python3 - "$work/profile.json" <<'END'
import json, sys
profile = json.load(open(sys.argv[1]))
ranks = profile["ranks"]
assert [rank["rank"] for rank in ranks][0] == 2 and len(ranks) == 3, ranks
assert ranks[0]["computing_ms"] >= 190 and ranks[0]["waiting_ms"] < 50, ranks[0]
for rank in ranks:
    parts = rank["computing_ms"] + rank["waiting_ms"] + rank["transfer_ms"]
    assert abs(parts - rank["round_ms"]) < 1, rank
sent = {(hop["hop"], hop["codec"]): hop["sent"] for hop in profile["traffic"]}
assert sent["between_workers", "none"] >= 800000, sent # the halves of a sum, and of the result
END
}
until_true 60 "the figures of the slow rank" has_figures

pid=$(pgrep -f "^$build/tests/trainer 200000 $work/end 200\$")
kill -STOP $pid
until_true 30 "the rank that hangs" says "^The other ranks have waited for rank 2 for [0-9]+s\.$"
kill -CONT $pid
touch "$work/end"
until_true 30 "the end" says "^The job has ended\.$"
expect 66 "there is no job" "$nexus" job top nobody-9
