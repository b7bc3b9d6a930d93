#!/usr/bin/env bash
# Three sites with different delays and prices. Each preference gets the sites that a calculation by hand gives,
# in a dry run and in a real job.
#
#   site    worker    price for an hour    round trip to hq (the masters)    to paris
#   hq      2 cores   8                    0                                 100 ms
#   paris   2 cores   4                    100 ms
#   ohio    2 cores   2                    300 ms                            400 ms
#
# Each rank claims half a core, so four fit into a site, and each costs a quarter of the price.
# shellcheck source=tests/topologies/wan.sh
. "$(dirname "$0")/wan.sh"
start_wan hq paris ohio
set_link paris up delay_ms=100
set_link ohio up delay_ms=300
start_masters hq hq hq
start_worker hq hq1
start_worker paris paris1
start_worker ohio ohio1
until_true 90 "the workers" workers_are_up hq1 paris1 ohio1
until_true 30 "the first price" "$nexus" site set hq --price-hour 8
"$nexus" site set paris --price-hour 4 >/dev/null
"$nexus" site set ohio --price-hour 2 --price-gb 0.1 >/dev/null

ask() { /usr/bin/python3 -c "import json, sys; a = json.load(sys.stdin); print(($1))"; }
is_measured() {
    "$nexus" site list --json | ask 'all(s["master_round_trip_us"] for s in a["sites"]) and
        sum(p["round_trip_us"] > 0 for p in a["paths"] if p["source"] != p["target"]) == 6' | grep -q True
}
until_true 90 "the round trips" is_measured

cd "$work"
printf '%s\n' "name: hold" "command: [sleep, '600']" "resources: {cpu: 0.5}" "gang: {min: 2}" >hold.yaml
is_placed() { [ "$(phase "$1")" = running ]; }
start() {
    job=$("$nexus" job submit "$@")
    until_true 60 "the start of $*" is_placed "$job"
}
stop() {
    "$nexus" job stop "$1" >/dev/null
    until_ended 60 "$1" cancelled
}

# check "SITE OF EACH RANK" COST FILE OPTION...
check() {
    local found
    found=$("$nexus" job submit "${@:3}" --dry-run --json |
        ask '" ".join(s["name"] for s in sorted(a["sites"], key=lambda s: s["name"]) for _ in range(s["ranks"]))
             + ", %g" % a["cost_hour"]')
    [ "$found" = "$1, $2" ] || fail "the dry run of ${*:3}: expected $1, $2; got $found: $("$nexus" site list)"
    start "${@:3}"
    found=$("$nexus" job show "$job" --json |
        ask '" ".join(sorted(w["site"] for t in a["tasks"] for w in a["workers"] if w["key"] == t["worker"]))')
    [ "$found" = "$1" ] || fail "${*:3}: expected ranks at $1; got $found"
    stop "$job"
}

check "hq hq" 4 hold.yaml
check "ohio ohio" 1 hold.yaml --prefer cheap
echo "near: paris" | cat hold.yaml - >near.yaml
check "paris paris" 2 near.yaml
# Six ranks need two sites: the neighbours, or the cheapest ones.
check "hq hq hq hq paris paris" 10 hold.yaml --ranks 6
check "ohio ohio ohio ohio paris paris" 4 hold.yaml --ranks 6 --prefer cheap
echo "placement: spread" | cat hold.yaml - >spread.yaml
check "hq ohio paris" 3.5 spread.yaml --ranks 3

# The site itself is full: hq is nearer to it than paris, although paris is cheaper.
start hold.yaml --site ohio --ranks 3
blocker=$job
check "hq hq" 4 hold.yaml --near ohio --prefer cheap
"$nexus" job submit hold.yaml --near ohio --dry-run >plan
expect 0 "^hold would start with 2 ranks at site hq, for 4.00 an hour$" cat plan
expect 0 "^  ohio .*other jobs leave room for 1 of 2 ranks" cat plan
expect 0 "^  paris .*farther from ohio: [0-9.]+ ms, against [0-9.]+ ms at hq" cat plan
expect 0 "^hold would wait \(InsufficientCapacity\): needs 10 ranks" "$nexus" job submit hold.yaml --ranks 10 --dry-run
stop "$blocker"

# Dry runs and refusals change nothing. Each master answers, also those that do not lead.
state() { "$nexus" job list --json | ask '[job["id"] for job in a["jobs"]]'; find_live "$dir"/m?/chunks -type f | sort; }
before=$(state)
echo "import nexus" >train.py
for port in 7441 7442 7443; do
    expect 0 "^  ohio1 +ohio +2 +2 +0$" \
        "$nexus" job submit train.py --ranks 2 --prefer cheap --dry-run --endpoint "https://$(address hq):$port"
done
expect 65 "--near: .*pariss.*paris" "$nexus" job submit hold.yaml --near pariss
expect 65 "--near: .*pariss" "$nexus" job submit hold.yaml --near pariss --dry-run
expect 64 "--prefer: .*fast.*cheap" "$nexus" job submit hold.yaml --prefer free
expect 65 "has no secret TOKEN" "$nexus" job submit hold.yaml --secret TOKEN --dry-run
[ "$(state)" = "$before" ] || fail "a dry run or a refusal has changed something: $(state)"

# A site with one worker cannot hold both copies of an aggregator.
start hold.yaml --shards 1 --prefer cheap
expect 0 "^Note: the copies of 1 of 1 aggregator are at two sites" "$nexus" job show "$job"
stop "$job"
expect 0 "^Warning: .*no second copy" "$nexus" job submit hold.yaml --shards 1 --site paris --dry-run
start hold.yaml --shards 1 --site paris
expect 0 "^Warning: 1 of 1 aggregator has no second copy" "$nexus" job show "$job"
start_worker paris paris2
until_true 90 "the second copy" expect 0 "1/1 ready, on 2 workers" "$nexus" job show "$job"
if "$nexus" job show "$job" | grep -E "^(Warning|Note)"; then fail "both copies are at one site"; fi
stop "$job"
