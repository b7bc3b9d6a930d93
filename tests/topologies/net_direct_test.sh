#!/usr/bin/env bash
# Aggregators run where ranks reach them without a tunnel. The master's own test would choose the wrong worker.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/internet.sh"

add_public server 1
add_public picky 10 # lets only the master in
add_public open 11
add_router home 12 192.168.1
add_private home hidden 192.168.1.10
drop_new picky input ip saddr != 198.51.100.1
start_master server 198.51.100.1
start_worker picky east
start_worker open west
start_worker hidden home
await_workers picky open hidden
has_address() { admin worker list --json | grep -F "\"tcp://$1:7500\""; }
until_true 30 "the private address" has_address 192.168.1.10
until_true 30 "the address that the master sees" has_address 198.51.100.12

start_training 3
advances 60
hosts=$(admin job show "$job" --json | /usr/bin/python3 -c '
import json, sys
print(*{shard["worker"] for shard in json.load(sys.stdin)["shards"] if shard["index"] < 2})')
[ "$hosts" = "$(admin worker list --json | /usr/bin/python3 -c '
import json, sys
print(*(w["worker"]["key"] for w in json.load(sys.stdin)["workers"] if w["worker"]["name"] == "open"))')" ] ||
    fail "the aggregators in use are not on the open worker: $(admin job show "$job")"

ip -n hidden addr add 192.168.1.77/24 dev eth
until_true 8 "a new address" has_address 192.168.1.77
expect_same_processes
