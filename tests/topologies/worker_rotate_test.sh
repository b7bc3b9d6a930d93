#!/usr/bin/env bash
# Replaces the keys of workers: beside a running job, on a worker that is down or cannot write, after the restore of
# an old directory or an old backup, and by age. A retired key is refused, and its secret is gone.
# shellcheck source=tests/topologies/lib.sh
. "$(dirname "$0")/lib.sh"
start_cluster --masters 1 --workers 2 --sites 1 >/dev/null
cd "$work"

# The nodes are this test's own processes, so that it can stop and start each one.
"$nexus" down >/dev/null
declare -A pids
start() { "$nexus" "$1" --config "$dir/$2/$1.yaml" & pids[$2]=$!; }
stop() { kill -9 "${pids[$1]}"; wait "${pids[$1]}" 2>/dev/null || true; unset "pids[$1]"; }
stop_nodes() {
    kill "${pids[@]}" 2>/dev/null
    wait
}
at_exit stop_nodes
key() { "$nexus" key "$dir/$1/node.key"; }
shown() { "$nexus" worker show "$1" --json | field "$2"; }
has() { [ "$(shown "$1" "$2")" = "$3" ]; }
is_up() { has "$1" state active && has "$1" alive true; }
is_down() { ! has "$1" state active && has "$1" alive false; }
is_in_step() { has "$1" credential "$(key "$1")" && has "$1" rotations_wanted "$(shown "$1" rotations)"; }
is_told() { grep -q -- "nexus worker rotate $1 --key $(key "$1")" "$dir/$1/node.log"; }
start master m1
start worker w1
start worker w2
for w in w1 w2; do until_true 60 "$w is up" is_up $w; done

expect 64 'name one worker, or use --all' "$nexus" worker rotate
expect 64 'name one worker, or use --all' "$nexus" worker rotate w1 --all
expect 64 '64 hex digits' "$nexus" worker rotate w1 --key 12
expect 66 'no worker "w9"' "$nexus" worker rotate w9
stranger=$("$nexus" key stranger.key)
expect 75 'w1 is connected with another key' "$nexus" worker rotate w1 --key "$stranger"
olga=$("$nexus" token create olga --role operator 2>/dev/null)
expect 77 'only an admin' "$nexus" worker rotate w1 --key "$stranger" --token "$olga"
has w1 rotations_wanted 0 || fail "a refused request has changed w1"

# A job runs on, and cannot read the new key.
cat >job.sh <<SCRIPT
echo started
while [ ! -e finish ]; do sleep 0.1; done
grep -s nexus-rotated-key $dir/w?/node.key || echo hidden
SCRIPT
job=$("$nexus" job submit job.sh --cpu 0.1)
until_logged 60 started "$job"
cp -p "$dir/w2/node.key" first.key
id=$(key w2)
"$nexus" worker rotate --all --token "$olga" >rotated
for w in w1 w2; do expect 0 "^$w has a new key: $(key $w)$" cat rotated; done
if [ "$(key w2)" = "$id" ] || ! has w2 key "$id"; then fail "the key of w2 must change, and its ID must stay"; fi
if grep -rqsF "$(sed -n 2p first.key)" "$dir"; then fail "the retired secret is still on the disk"; fi
expect 0 "^Key +$(key w2)" "$nexus" worker show w2
expect 0 'w2 .*key_rotated' "$nexus" events --tail 1000
expect 0 'olga .*rotateWorkers' "$nexus" audit list
for task in "$dir"/w?/tasks/"$job".0; do touch "$task/finish"; done
"$nexus" job watch "$job" --timeout 60 >/dev/null || fail "the job does not succeed"
[ "$("$nexus" job show "$job" --json | field attempt)" = 0 ] || fail "the rank was restarted"
grep -q 'can read the key' "$dir"/w?/node.log || expect 0 hidden "$nexus" job logs "$job"

# A worker that cannot write keeps its key, and says why.
mkdir "$dir/w1/node.key.rotating"
expect 75 'w1 waits: it cannot save its new key' "$nexus" worker rotate w1
rmdir "$dir/w1/node.key.rotating"
until_true 60 "the second key of w1" has w1 rotations 2

# A worker that is down gets its key when it returns.
stop w2
expect 75 'w2 is [a-z]+: it gets a new key when it returns' "$nexus" worker rotate w2
start worker w2
until_true 60 "the second key of w2" has w2 rotations 2

# An old copy of its directory is refused, until an admin vouches for it.
stop w2
until_true 60 "w2 is down" is_down w2
cp -p first.key "$dir/w2/node.key"
start worker w2
until_true 60 "w2 says what to do" is_told w2
is_down w2 || fail "the retired key of w2 is accepted"
expect 0 '"rotations": 4' "$nexus" worker rotate w2 --key "$id" --json
is_in_step w2 || fail "w2 does not have the key that the masters expect"

# Masters from an older backup do not know the newest key.
"$nexus" backup backup >/dev/null 2>&1
"$nexus" worker rotate w1 >/dev/null
stop m1
rm -r "$dir/m1/log" "$dir/m1/ledger"
expect 0 'nexus worker rotate NAME --key' "$nexus" restore backup --dir "$dir"
start master m1
until_true 60 "w1 says what to do" is_told w1
expect 0 'w1 has a new key' "$nexus" worker rotate w1 --key "$(key w1)"
for w in w1 w2; do until_true 60 "$w is up" is_up $w; done

# A removed worker learns that with its new key, too.
"$nexus" worker remove w2 >/dev/null
status=0
wait "${pids[w2]}" || status=$?
[ $status = 79 ] || fail "the removed worker has ended with $status"

# A worker that has joined with a URL starts again with its new key.
url=$("$nexus" status --json | field api)
start_w3() {
    env -u NEXUS_DIR "$nexus" worker --master "$url" --name w3 --dir "$dir/w3" "$@" >>w3.log 2>&1 &
    pids[w3]=$!
}
start_w3 --token "$("$nexus" worker token 2>/dev/null)"
until_true 60 "w3 is up" is_up w3
"$nexus" worker rotate w3 >/dev/null
session=$(shown w3 session)
stop w3
start_w3
has_restarted() { is_up w3 && ! has w3 session "$session"; }
until_true 60 "w3 is up again" has_restarted

# An old key is replaced without a request.
before=$(shown w1 rotations)
stop m1
echo 'worker_key_lifetime: 3s' >>"$dir/m1/master.yaml"
start master m1
has_rotated() { [ "$(shown w1 rotations)" -gt "$before" ]; }
until_true 60 "a rotation by age" has_rotated
