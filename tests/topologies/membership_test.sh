#!/usr/bin/env bash
# The number of masters changes while a client writes: 1, 3, 5. A killed master is replaced, the leader is
# removed, leadership is transferred, the leader is stopped. No acknowledged write is lost, and the worker
# finds all masters.
. "$(dirname "$0")/lib.sh"
start_cluster --masters 1 --workers 1

port=$((22000 + RANDOM % 10000)) # nexus up uses lower ports; outgoing connections use higher ones
next_port() { # no tool for it: bash can only try to connect
    while port=$((port + 1)) && (exec 3<>/dev/tcp/127.0.0.1/$port) 2>/dev/null; do :; done
}
started=()
stop_started() {
    touch "$work/enough"
    for pid in "${started[@]}"; do kill -9 "$pid" 2>/dev/null; done
}
at_exit stop_started

# machine NAME: creates a directory, a key and a configuration. run NAME starts the master, add NAME adds it.
declare -A key link api
machine() {
    local name=$1
    mkdir -m 700 "$dir/$name"
    key[$name]=$("$nexus" key "$dir/$name/node.key")
    next_port && link[$name]=tcp://127.0.0.1:$port
    next_port && api[$name]=https://127.0.0.1:$port
    cp "$dir"/m1/{api-tokens,api-cert.pem,api-key.pem} "$dir/$name/"
    cat >"$dir/$name/master.yaml" <<YAML
name: $name
dir: $dir/$name
bind: "${link[$name]}"
join: true
root: $dir/root.key
masters:
$(sed -n '/^- name/,/^  api/p' "$dir/m1/master.yaml")
- {name: $name, key: "${key[$name]}", endpoint: "${link[$name]}", api: "${api[$name]}"}
api: {port: ${api[$name]##*:}}
log: {file: $dir/$name/node.log}
YAML
}
run() {
    "$nexus" master --config "$dir/$1/master.yaml" &
    started+=($!)
    disown
}
add() { "$nexus" master add "$1" --key "${key[$1]}" --link "${link[$1]}" --api "${api[$1]}" "${@:2}"; }
voters() { "$nexus" master list --json | tr '{' '\n' | grep -c '"role": *"voter"'; }
has_voters() { [ "$(voters)" = "$1" ]; }
pid() { head -1 "$dir/$1/node.lock"; }
# Kills a master, and waits until it has released its port.
slay() {
    kill -9 "$1"
    while kill -0 "$1" 2>/dev/null; do sleep 0.02; done
}
know_all_apis() { # the client asks whoever is there
    { echo "endpoints:"; for a in "$@"; do echo "  - $a"; done; grep -v '^endpoints\|^-' "$dir/client.yaml"; } >"$work/client.yaml"
    mv "$work/client.yaml" "$dir/client.yaml"
}
api1=$(sed -n 's/^  api: *//p' "$dir/m1/master.yaml" | tr -d '"')
for m in m2 m3 m4 m5 m6; do machine $m; done
know_all_apis "$api1" "${api[@]}"

# The client writes 1, 2, 3 ... and notes which writes were acknowledged.
writer() {
    local i=0
    while [ ! -e "$work/enough" ]; do
        i=$((i + 1))
        "$nexus" kv put "written/$i" "$i" --patience 30 >/dev/null 2>>"$work/writer.log" && echo $i >>"$work/written"
    done
}
writer &
writer=$!
started+=($writer)

# A master that waits to be added is not a member, and its API says what to do.
run m2
until_true 30 "m2 waits" grep -q "waits to join" "$dir/m2/node.log"
until_true 60 "the API of m2" \
    expect 69 "is not a member yet: add it with nexus master add" "$nexus" status --endpoint "${api[m2]}"
expect 66 'there is no master "m2"' "$nexus" master promote m2
expect 65 "64 hex digits" "$nexus" master add m2 --key 12 --link "${link[m2]}"
expect 65 "expected tcp://HOST:PORT" "$nexus" master add m2 --key "${key[m2]}" --link nowhere
expect 65 "expected tcp://HOST:PORT" "$nexus" master add m2 --key "${key[m2]}" --link "tcp://*:7400"
has_voters 1 || fail "m2 votes"

# One master becomes three, then five.
expect 0 "m2 is a learner" add m2 --learner
has_voters 1 || fail "a learner votes"
promoted() { "$nexus" master promote m2; }
until_true 20 "m2 has caught up" promoted
run m3
expect 0 "m3 is a voter" add m3
slay "$(pid m2)" # it will miss what comes now
run m4
run m5
expect 0 "m4 is a voter" add m4
expect 0 "m5 is a voter" add m5
has_voters 5 || fail "$("$nexus" master list)"
expect 0 "m5 is a voter" add m5 # asked again

# m2 restarts while a leader is active that it does not know: the others send it the address.
expect 0 "m5 is the leader" "$nexus" master transfer --to m5
run m2
follows() { "$nexus" master list | grep -qE '^m2 +voter +follower'; }
until_true 20 "m2 follows m5" follows

# A learner that was never started does not become a voter.
expect 0 "m6 is a learner" add m6 --learner
expect 0 "m6 is already a member and keeps its address: --link ${link[m6]} --api ${api[m6]}" \
    "$nexus" master add m6 --key "${key[m6]}" --link tcp://127.0.0.1:1 --learner
expect 75 "m6 has not answered yet" "$nexus" master promote m6
expect 0 "m6 is removed" "$nexus" master remove m6

# Leadership is transferred to the chosen master.
for _ in 1 2 3; do # if m4 stands still, the others replace it
    expect 0 "m4 is the leader" "$nexus" master transfer --to m4
    old=$(leader)
    [ "$old" != m4 ] || break
done
[ "$old" = m4 ] || fail "m4 doesn't lead"
expect 0 "m4 is the leader" "$nexus" master transfer --to m4 # asked again

# A master dies and is replaced.
slay "$(pid m3)"
expect 0 "m3 is removed" "$nexus" master remove m3
run m6
expect 0 "m6 is a voter" add m6
has_voters 5 || fail "$("$nexus" master list)"

# The leader is removed: another one replaces it, and the removed one no longer answers requests. It must not
# be m1, because later masters have its address.
old=$(leader)
[[ $old == m[2-6] ]] || { "$nexus" master transfer --to m4; old=m4; }
lines=$(wc -l <"$dir/$old/node.log")
expect 0 "$old is removed" "$nexus" master remove "$old"
[ "$(leader)" != "$old" ] || fail "$old leads still"
has_voters 4 || fail "$("$nexus" master list)"
# The removed master learns of its removal, unless its connections were closed first.
hears() { tail -n +$((lines + 1)) "$dir/$old/node.log" | grep -qE "was removed from the cluster|a peer rejects the key of this node"; }
until_true 30 "$old hears of it" hears
api_of() { echo "https://127.0.0.1:$(sed -n 's/^ *port: *//p;s/^api: {port: \([0-9]*\)}/\1/p' "$dir/$1/master.yaml" | head -1)"; }
slay "$(pid "$old")"
run "$old" # it knows by itself, unless its connections were closed before the removal reached it
ready() { curl -s --cacert "$dir/m1/api-cert.pem" "$(api_of "$old")/readyz"; }
outside() { ready | grep -qE "not a member of the cluster|no leader is known"; }
until_true 30 "$old says that it is outside" outside
slay "$(pid "$old")"

# A leader that is stopped transfers leadership first.
old=$(leader)
stopped=$(pid "$old")
kill -TERM "$stopped"
other_leads() { local now; now=$(leader) && [ -n "$now" ] && [ "$now" != "$old" ]; }
until_true 30 "another leader" other_leads
gone() { ! kill -0 "$stopped" 2>/dev/null; }
until_true 30 "$old has stopped" gone
run "$old"

# One of four masters hangs. One can be removed; then the remaining two would have no majority: refused.
has_followers() {
    "$nexus" master list | awk '$3 == "follower" { print $1 }' >"$work/followers" && [ "$(wc -l <"$work/followers")" = "$1" ]
}
until_true 30 "$old answers" "$nexus" status --endpoint "$(api_of "$old")"
until_true 30 "$old is back" has_followers 3
mapfile -t down <"$work/followers"
kill -STOP "$(pid "${down[0]}")"
sleep 2
expect 0 "is removed" "$nexus" master remove "${down[1]}"
# After slow answers, the leader waits longer until it misses a master.
missed() { has_followers 1 && ! grep -qx "${down[0]}" "$work/followers"; }
until_true 60 "the leader misses ${down[0]}" missed
expect 75 "too few answer now" "$nexus" master remove "${down[2]}"
kill -CONT "$(pid "${down[0]}")"

# A master with another root key is reported in its own log and in the others'.
machine m8
"$nexus" root "$dir/m8/root.key" >/dev/null
sed -i "s#^root: .*#root: $dir/m8/root.key#" "$dir/m8/master.yaml"
run m8
expect 0 "m8 is a learner" add m8 --learner
until_true 30 "m8 says that its root is another one" grep -q "another root key" "$dir/m8/node.log"
leader_says_so() { grep -q "another root key" "$dir/$(leader)/node.log"; }
until_true 30 "the others say so" leader_says_so
expect 0 "m8 is removed" "$nexus" master remove m8

# A master that created a cluster of its own is rejected.
machine m7
sed -i '/^join/d' "$dir/m7/master.yaml"
run m7
until_true 30 "m7 founds" grep -q "starts a new cluster" "$dir/m7/node.log"
until_true 60 "the API of m7" expect 69 "has not started: this master and another one|has not started yet: .* must run at the same time" \
    "$nexus" status --endpoint "${api[m7]}"
expect 0 "m7 knows no leader: the cluster has not started" \
    "$nexus" status --raft --endpoint "${api[m7]}"

touch "$work/enough"
wait $writer || true
[ -s "$work/written" ] || fail "nothing was written: $(tail -3 "$work/writer.log")"
"$nexus" kv list written/ --limit 1000 --json >"$work/kept" || fail "the entries can't be read"
count=$(wc -l <"$work/written")
while read -r i; do
    [ "$("$nexus" kv get "written/$i")" = "$i" ] || fail "acknowledged, and lost: $i of $count"
done < <(shuf -n 60 "$work/written")
echo "$count writes were acknowledged, none is lost"

# The worker knows the current masters.
grep -q "name: m6" "$dir/w1/masters" || fail "the worker doesn't know m6: $(cat "$dir/w1/masters")"
grep -q "name: m3" "$dir/w1/masters" && fail "the worker remembers m3"
until_true 20 "the worker is there" sh -c "'$nexus' worker list --json | grep -q '\"alive\": *true'"
