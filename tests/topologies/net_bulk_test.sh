#!/usr/bin/env bash
# Outputs and logs cross the uplink of a home once, with three masters and four users who follow them. While tensors
# wait, a checkpoint, logs and a session get a fifth of it. The test counts bytes, so a slow machine only makes it longer.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/wan.sh"
start_wan hq home cloud
set_link home up rate_kbit=20000 delay_ms=5
start_masters hq hq hq
start_worker home w1
until_true 60 "w1 joins" workers_are_up w1

received() { at "$1" sed -n 's/^ *wan://p' /proc/net/dev | awk '{ print $1 }'; }
submit() { printf '%s\n' "$@" >"$work/job.yaml" && "$nexus" job submit "$work/job.yaml"; }
all_have() { # TEXT FILE...
    local file
    for file in "${@:2}"; do grep -rqs "$1" "$file" || return 1; done
}

# ---- once

cat >"$work/talk" <<SCRIPT
until [ -e "$work/go" ]; do echo waiting; sleep 0.2; done
for part in \$(seq 20); do head -c 37500 /dev/urandom | base64 -w 999; sleep 0.1; done
echo finished
until [ -e "$work/save" ]; do sleep 0.1; done
head -c 1000000 /dev/urandom >result
SCRIPT
job=$(submit "name: talk" "command: [sh, $work/talk]" "outputs: [result]")
until_true 60 "copies on all masters" all_have waiting "$dir"/m{1,2,3}/logs
followers=()
for user in 1 2 3 4; do
    "$nexus" job logs -f "$job" >"$work/user$user" &
    followers+=($!) wan_started+=($!)
done
until_true 60 "all users follow" all_have waiting "$work"/user{1,2,3,4}
before=$(received hq)
touch "$work/go"
until_true 60 "all users have the output" all_have finished "$work"/user{1,2,3,4}
until_true 60 "all masters have the output" all_have finished "$dir"/m{1,2,3}/logs
bytes=$(($(received hq) - before))
echo "logs: $bytes bytes for 1000000"
[ "$bytes" -lt 1800000 ] || fail "1 MB of logs has cost the uplink $bytes bytes"

before=$(received hq)
touch "$work/save"
"$nexus" job watch "$job" >/dev/null || fail "$("$nexus" job show "$job")"
bytes=$(($(received hq) - before))
echo "outputs: $bytes bytes for 1000000"
[ "$bytes" -lt 1800000 ] || fail "1 MB of outputs has cost the uplink $bytes bytes"
wait "${followers[@]}"
"$nexus" job logs "$job" >"$work/whole"
for user in 1 2 3 4; do cmp "$work/whole" "$work/user$user" || fail "user $user has seen other output"; done

# ---- a fifth

start_worker cloud w2
until_true 60 "w2 joins" workers_are_up w2
losses() { grep -c 'peer disconnected.* role=master' "$dir/w1/node.log" || true; }
losses_before=$(losses) # joining uses a connection of its own
set_link home up rate_kbit=2000 delay_ms=5 queue_kib=256
# The first round takes longer than the test, so tensors always wait.
cat >"$work/train" <<SCRIPT
case \$PWD in */w1/*)
    (
        until [ -e "$work/disturb" ]; do sleep 0.1; done
        mkdir checkpoints && head -c 8000000 /dev/urandom >state && mv state checkpoints
        while head -c 37500 /dev/urandom | base64 -w 999; do sleep 0.5; done
    ) &
esac
exec "$build/tests/trainer" 4000000 "$work/end"
SCRIPT
before=$(received cloud)
job=$(submit "name: train" "command: [sh, $work/train]" "gang: {min: 2}" "resources: {cpu: 2}" \
    "aggregation: {shards: 2, codec: none}" "checkpoint: {copy: [checkpoints]}")
has_received() { [ "$(received "$1")" -ge "$2" ]; }
until_true 60 "tensors flow" has_received cloud $((before + 500000))
"$nexus" job logs -f "$job" >"$work/user1" &
wan_started+=($!)
touch "$work/disturb"
is_named() { "$nexus" job top "$job" | grep -E '^ +w1 +[1-9][^/]*/s +[1-9][^/]*/s$'; }
until_true 60 "job top names the checkpoint and the logs" is_named

for rank in 0 1; do
    # shellcheck disable=SC2016
    "$nexus" job exec "$job" --rank $rank sh -c 'case $PWD in */w1/*) exec yes; esac' >>"$work/session" &
    wan_started+=($!)
done
until_true 60 "a full session" test -s "$work/session"

# The share varies while the pacer finds the rate of the link. So the measurement takes 30 s, and up to 60 s if needed.
# The upload of the checkpoint takes longer.
is_a_fifth() { ((percent >= 10 && percent <= 30)); }
tensors_before=$(received cloud) others_before=$(received hq)
for megabytes in 6 9 12; do
    until_true 120 "$megabytes MB of tensors" has_received cloud $((tensors_before + megabytes * 1000000))
    tensors=$(($(received cloud) - tensors_before)) others=$(($(received hq) - others_before))
    percent=$((100 * others / (tensors + others)))
    echo "checkpoint and logs: $percent % of the uplink"
    if is_a_fifth; then break; fi
done
is_a_fifth || fail "the checkpoint and the logs have used $percent % of the uplink"
[ -s "$work/user1" ] || fail "the user has seen no output"
[ "$(losses)" = "$losses_before" ] || fail "w1 has lost a master"
