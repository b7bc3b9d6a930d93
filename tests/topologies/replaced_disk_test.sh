#!/usr/bin/env bash
# A master loses its disk and restarts empty with the same key: it is rejected, logs the reason, and does no
# harm. After it was removed and added again, it is a normal member.
. "$(dirname "$0")/lib.sh"
start_cluster --masters 3 --workers 0 --sites 1
shows() { "$nexus" status --raft | grep -qE "$1"; }
takes_part() { shows "^$1 +(follower|leader)"; }
# while_down NAME COMMAND...: kills the master. nexus up restarts it after the command.
while_down() {
    local supervisor
    supervisor=$(cat "$dir/supervisor.pid")
    kill -STOP "$supervisor"
    kill -9 "$(pid_of "$1")"
    flock "$dir/$1/node.lock" true
    "${@:2}"
    kill -CONT "$supervisor"
}
until_true 30 "a leader" shows '^m[123] +leader'
"$nexus" kv put before 1 >/dev/null

lost=m1
[ "$(leader)" != m1 ] || lost=m2
while_down $lost rm -rf "$dir/$lost/log" "$dir/$lost/ledger"
until_true 30 "$lost is refused" shows "^$lost +refused"
until_true 30 "the reason in the log of $lost" grep -q "not the one that the cluster knows" "$dir/$lost/node.log"
until_true 30 "the reason in another log" grep -q "the Raft log of a master is not the one that the cluster knows" "$dir"/m?/node.log
until_true 30 "status says what to do" shows "^$lost: its log is not"

# The two others are a majority. One of them and the rejected master are not.
"$nexus" kv put while 2 >/dev/null
terms() { "$nexus" status --json | field term; }
is_calm() { term=$(terms) && sleep 1 && [ "$(terms)" = "$term" ]; }
until_true 30 "a second in which $lost does not disturb" is_calm

until_true 30 "master list shows it" expect 0 "^$lost .*refused" "$nexus" master list

api_of() { echo "https://127.0.0.1:$(sed -n 's/^  port: *//p' "$dir/$1/master.yaml")"; }
expect 69 "not the one that the cluster knows" "$nexus" status --endpoint "$(api_of "$lost")"

# Adding it without emptying its directory fails.
key_of() { grep -A1 "name: $1\$" "$dir/$1/master.yaml" | grep -oE '[0-9a-f]{64}'; }
link_of() { sed -n 's/^bind: "\(.*\)"$/\1/p' "$dir/$1/master.yaml"; }
until_true 30 "the refusal" expect 73 "$lost is already a member, but the cluster rejects it" \
    "$nexus" master add "$lost" --key "$(key_of "$lost")" --link "$(link_of "$lost")" --wait 5

# The master is removed, emptied and added again. nexus up restarts it, and then it reads the changed
# configuration.
replace() {
    "$nexus" master remove "$1" >/dev/null
    key=$(key_of "$1") link=$(link_of "$1")
    grep -q '^join: true' "$dir/$1/master.yaml" || sed -i '/^site:/a join: true' "$dir/$1/master.yaml"
    while_down "$1" rm -rf "$dir/$1/log" "$dir/$1/ledger" "$dir/$1/founders"
    sleep 0.2
    "$nexus" master add "$1" --key "$key" --link "$link" --wait 30 >/dev/null
}
head -c 60000 /dev/zero >"$work/large"
for i in $(seq 40); do "$nexus" kv put "large/$i" --file "$work/large" >/dev/null; done
replace "$lost"
until_true 30 "$lost takes part again" takes_part "$lost"
[ "$("$nexus" kv get before)$("$nexus" kv get while)" = 12 ] || fail "the store has forgotten something"

# Now it is the leader, and another master is replaced. That one reads old log entries from a time when the
# leader had another log.
"$nexus" master transfer --to "$lost" >/dev/null
other=m3
[ "$lost" != m2 ] || other=m1
replace "$other"
until_true 30 "$other takes part again" takes_part "$other"
[ "$("$nexus" kv get before)" = 1 ] || fail "the store has forgotten something"

# A master that rebuilds its ledger reads an old log entry that removes it.
removals() { grep -c "this master was removed" "$dir/$other/node.log" || true; }
before=$(removals)
while_down "$other" rm -rf "$dir/$other/ledger"
"$nexus" kv put after 3 >/dev/null
api=https://127.0.0.1:$(sed -n 's/^  port: *//p' "$dir/$other/master.yaml")
has_it() { [ "$("$nexus" kv get after --stale --endpoint "$api")" = 3 ]; }
until_true 30 "$other makes its ledger anew" has_it
[ "$(removals)" = "$before" ] || fail "$other takes its removal, which is long ago, for news"

# A master starts with an older copy of its directory, which lacks entries that it has acknowledged. It ends
# and logs the reason. Only the leader knows what was acknowledged, so after an election the master just catches up.
api_has_it() { [ "$("$nexus" kv get since/5 --stale --endpoint "$api")" = "$round" ]; }
says_so() { grep -q "this master acknowledged entry [0-9]*, and its log ends before it" "$dir/$other/node.log"; }
has_started() { says_so || api_has_it; }
put_back() { rm -rf "$dir/$other/log" "$dir/$other/ledger" && mv "$work/log" "$work/ledger" "$dir/$other/"; }
for round in $(seq 10); do
    while_paused "$other" cp -a "$dir/$other/log" "$dir/$other/ledger" "$work/"
    until_true 30 "$other takes part again" takes_part "$other"
    term=$(terms)
    for i in $(seq 5); do "$nexus" kv put "since/$i" "$round" >/dev/null; done
    until_true 30 "$other has what was written since" api_has_it
    while_down "$other" put_back
    until_true 30 "the start of $other" has_started
    if says_so || [ "$(terms)" = "$term" ]; then break; fi
done
says_so || fail "$other does not say that its directory is an older copy"
[ "$("$nexus" kv get since/5)" = "$round" ] || fail "the store has forgotten something"
