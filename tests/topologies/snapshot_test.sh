#!/usr/bin/env bash
# Snapshots of the ledger: a master is killed repeatedly while it fetches one; all masters lose power.
. "$(dirname "$0")/lib.sh"
start_cluster --masters 3 --workers 1 --sites 1
"$nexus" down --dir "$dir" >/dev/null
for i in 1 2 3; do
    sed -i '/^snapshot_/d' "$dir/m$i/master.yaml"
    printf 'snapshot_entries: 150\nsnapshot_interval: 0s\nsnapshot_bandwidth: 1MiB\n' >>"$dir/m$i/master.yaml"
done
start_cluster --masters 3 --workers 1 --sites 1

# Values of 60,000 bytes make the snapshot large, so that fetching it takes a while.
head -c 45000 /dev/urandom | base64 -w 0 >"$work/value"
put() { "$nexus" kv put "$1" --file "$work/value" >/dev/null; }
get() { "$nexus" kv get "$1" >"$work/got" && cmp -s "$work/got" "$work/value"; }
one_by_one() { for k in $(seq "$1" "$2"); do put "key/$((k % 120))" || return 1; done; }
one_by_one 1 5

endpoint_of() { grep -oE 'https://127.0.0.1:[0-9]+' "$dir/m1/master.yaml" | sed -n "${1#m}p"; }

# A follower is down while the others write and shorten their logs.
follower() { for i in 1 2 3; do [ "m$i" != "$(leader)" ] && { echo "m$i"; return; }; done; }
away=$(follower)
others=$(for i in 1 2 3; do [ "m$i" = "$away" ] || endpoint_of "m$i"; done | paste -sd,)
export NEXUS_API_ENDPOINT=$others
kill -STOP "$(pid_of "$away")"
for part in 0 1 2 3; do one_by_one $((part * 120)) $((part * 120 + 119)) & done
wait
fetched() { grep -c "a copy of the ledger was fetched" "$dir/$away/node.log" || true; }
compacted() { grep -q "." "$dir/$(leader)/ledger/snapshot"; }
until_true 20 "a copy on the leader" compacted
sleep 2

# It restarts and is killed three times while it fetches the snapshot; each time it continues the download. Only a
# new leader has another snapshot.
terms() { "$nexus" status --json | field term; }
term=$(terms)
kill -CONT "$(pid_of "$away")"
unset NEXUS_API_ENDPOINT
for round in 1 2 3; do
    until_true 30 "a part of the copy" sh -c "[ -s '$dir/$away/ledger/fetch' ] || grep -q 'was fetched' '$dir/$away/node.log'"
    sleep 0.7
    kill -9 "$(pid_of "$away")" 2>/dev/null || true
    sleep 1.5
done
applied_of() { "$nexus" status --json | tr '{' '\n' | grep "\"name\": *\"$1\"" | grep -oE '"applied": *[0-9]+' | grep -oE '[0-9]+'; }
caught_up() { [ "$(applied_of "$away")" = "$(applied_of "$(leader)")" ]; }
until_true 60 "$away has caught up" caught_up
[ "$(fetched)" -ge 1 ] || fail "$away never fetched a copy"
begun=$(grep -c "a copy of the ledger is fetched" "$dir/$away/node.log")
[ "$begun" -le $((2 + $(terms) - term)) ] || fail "$away began to fetch $begun times: it did not go on where it was"
[ ! -e "$dir/$away/ledger/fetch" ] || fail "what was fetched is still lying about"

# All masters lose power, and with it all ledger data that was not flushed.
"$nexus" kv put last word >/dev/null
"$nexus" down --dir "$dir" >/dev/null
for i in 1 2 3; do echo "a 00000000-another-boot" >"$dir/m$i/ledger/valid"; done
start_cluster --masters 3 --workers 1 --sites 1
expect 0 '^word$' "$nexus" kv get last
until_true 10 "a value" get key/77
until_true 30 "m1 says that its ledger was made anew" grep -q "rebuilt from its last snapshot" "$dir/m1/node.log"
