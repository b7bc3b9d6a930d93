#!/usr/bin/env bash
# An operator sets prices, and sees the round trips before any job runs. A training across two sites then gives a rate
# and a cost. All of it outlasts the job and the leader.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/wan.sh"

# holds EXPRESSION ARGUMENT...: the Python expression is true of the JSON that nexus prints, which is j.
holds() {
    "$nexus" "${@:2}" --json | /usr/bin/python3 -c '
import json, sys
j = json.load(sys.stdin)
path = {(p["source"], p["target"]): p for p in j.get("paths", [])}
sys.exit(0 if eval(f"({sys.argv[1]})") else str(j.get("cost", j)))' "$1"
}
cost() { "$nexus" job show "$training" | grep '^Cost'; }

start_wan hq home
set_link home up rate_kbit=8000 delay_ms=20 queue_kib=64
set_link home down delay_ms=20
start_masters hq hq hq
start_worker hq w1
start_worker home w2
until_true 60 "the workers" workers_are_up w1 w2
until_true 60 "the round trip" holds 'not path["hq", "home"]["estimated"] and path["hq", "home"]["round_trip_us"] >= 39000
    and j["sites"][0]["master_round_trip_us"] >= 39000 > j["sites"][1]["master_round_trip_us"] > 0' site list
until_true 60 "the test of the link" holds '0 < j["sites"][0]["uplink"] < 3e6 and j["sites"][1]["uplink"] > 0' site list
until_true 60 "all masters" expect 0 '^hq +1/1 +2/2 +0/0 +m1,m2,m3 .* no price +no price$' "$nexus" site list

expect 66 'no site "hom".*Known sites: (hq, home|home, hq)' "$nexus" site set hom --clear
expect 64 'cannot be negative' "$nexus" site set home --price-hour -1
for bad in nan inf 1e999 '2 EUR' 0x10; do expect 64 'expected a number' "$nexus" site set home --price-gb "$bad"; done
expect 64 'found an empty value' "$nexus" site set home --price-gb ''
expect 64 'give --price-hour' "$nexus" site set home
expect 0 '^home .* no price +no price$' "$nexus" site list
expect 0 'costs 3600.00 an hour' "$nexus" site set home --price-hour 3600
expect 0 'costs 3600.00 an hour, and a GB that leaves the site 0.09$' "$nexus" site set home --price-gb 0.09
expect 0 'setSite' "$nexus" audit list
expect 0 'home +priced' "$nexus" events

start_training 2 200000
until_true 90 "the rate" holds '0 < path["home", "hq"]["bytes_per_s"] < 3e6' site list
until_true 60 "the bytes of both sites" holds '0 < j["cost"]["traffic"] < 0.09 * j["cost"]["bytes"] / 1e9 * 0.99
    and j["cost"]["per_hour"] == 3600' job show "$training"
expect 0 'so far: .* for ranks \(now 3600.00 an hour\), .* between sites' cost
disown -a
kill_leader() { kill -9 "$(pid_of "$(leader)")"; }
until_true 60 "a leader to kill" kill_leader
end_training

# A second at home costs 1. Only the bytes that leave home have a price.
holds '0.5 < j["cost"]["ranks"] * 1000 / (j["job"]["ended_clock_ms"] - j["job"]["started_clock_ms"]) < 1.001
    and j["cost"]["per_hour"] == 0 and 0 < j["cost"]["traffic"] < 0.09 * j["cost"]["bytes"] / 1e9' job show "$training"
holds 'path["home", "hq"]["bytes_per_s"] > 0 and j["sites"][0]["price_gb"] == 0.09' site list
