#!/usr/bin/env bash
# The directory of a running node is copied, and the copy is started: it is rejected, logs the reason and
# ends. The original and its tasks continue. After the original has ended, a copy replaces it for good.
. "$(dirname "$0")/lib.sh"
start_cluster --masters 3 --workers 2

cat >"$work/job.yaml" <<YAML
name: steady
command: [sh, -c, "echo >>$work/started; exec sleep 600"]
gang: {min: 2}
placement: spread
resources: {cpu: 0.1}
YAML
"$nexus" job submit "$work/job.yaml" >/dev/null
both_run() { [ "$(wc -l <"$work/started")" = 2 ]; }
until_true 20 "both ranks run" both_run

# copy NODE [WRAPPER...]: copies a node for another address. A running one must pause, or its ledger may get ahead of its log.
copy() {
    rm -rf "$work/copy"
    "${@:2}" cp -a "$dir/$1" "$work/copy"
    rm -f "$work/copy/node.lock" "$work/copy/agent.sock"
    sed -i -e "s|$dir/$1|$work/copy|" -e '/^ *bind:/s|127.0.0.1|127.0.0.2|' -e 's|^api:|&\n  bind: 127.0.0.2|' "$work"/copy/*er.yaml
}

# A leader that stands still loses its term, too. But that does not happen each time.
term() { "$nexus" status --json | field term; }
for attempt in {1..10}; do
    before=$(term) old=$(leader)
    for node in m1 m2 m3; do
        [ "$node" = "$old" ] && continue
        copy "$node" while_paused "$node"
        expect 80 "key of $node: it is connected from 127.0.0.1:[0-9]+, and this process from 127.0.0.1:[0-9]+" \
            timeout 20 "$nexus" master --config "$work/copy/master.yaml"
        follower=$node
    done
    [ "$(term)" != "$before" ] || break
    [ "$attempt" -lt 10 ] || fail "a copied follower has cost the leader its term"
done
grep -q "two processes use the same key.* peer=$follower" "$dir"/m?/node.log || fail "no master logs the copy"

# The original is still a voter: it and one more master are a majority.
for node in m1 m2 m3; do [ "$node" = "$old" ] || [ "$node" = "$follower" ] || third=$node; done
api_of() { echo "https://127.0.0.1:$(sed -n 's/^  port: *//p' "$dir/$1/master.yaml")"; }
kill -STOP "$(pid_of "$third")"
"$nexus" kv put key value --endpoint "$(api_of "$old")" --patience 60 >/dev/null || fail "$follower does not take part"
kill -CONT "$(pid_of "$third")"

copy w2 while_paused w2
expect 80 "another process uses the key of w2" timeout 20 "$nexus" worker --config "$work/copy/worker.yaml"
sleep 1
both_run || fail "a copied worker has restarted ranks"

# The original has ended, and a copy replaces it. Then the original is rejected, also by a master that was
# restarted since, whether the copy runs or not, and it does not start again.
run() { timeout 100 "$nexus" master --config "$1/master.yaml" >>"$work/runs.log" 2>&1 & }
# kill_master DIR: returns when the directory is free for another process.
kill_master() {
    kill -9 "$(cat "$1/node.lock")"
    flock --timeout 60 "$1/node.lock" true
}
kill -STOP "$(cat "$dir/supervisor.pid")"
kill_master "$dir/$follower"
copy "$follower" # an earlier copy may lack an entry that the original has acknowledged
run "$work/copy"
# hears MASTER OTHER: the other one takes part, and has answered this master.
hears() { expect 0 "^$2 +(follower|leader) " "$nexus" status --raft --endpoint "$(api_of "$1")"; }
until_true 60 "the copy takes part" hears "$third" "$follower"
kill_master "$work/copy"
kill_master "$dir/$third"
run "$dir/$third"
until_true 60 "$third takes part again" hears "$old" "$third"
kill -STOP "$(pid_of "$old")"
for _ in 1 2; do
    expect 80 "another process with this key replaced this master" timeout 20 "$nexus" master --config "$dir/$follower/master.yaml"
done
kill -9 "$(pid_of "$third")"
kill -CONT "$(pid_of "$old")" "$(cat "$dir/supervisor.pid")"
