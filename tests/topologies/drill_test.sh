#!/usr/bin/env bash
# Drills on three sites, each with a master and a worker, while a training runs on all of them.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/lib.sh"

start_cluster --masters 3 --workers 3 --sites 3 >/dev/null

# The ranks fill their workers, so none can move.
submit() {
    printf '%s\n' "name: $1" "command: [$build/tests/stepper, '10000', '250', '500', $work/hurry]" "gang: {min: 3}" \
        "resources: {cpu: 2}" "placement: spread" "aggregation: {shards: 2, codec: none, exact: true}" >"$work/job.yaml"
    "$nexus" job submit "$work/job.yaml" --json | field id
}
hash_of() { "$nexus" job logs "$1" --rank 0 | grep '^hash'; }
report() { "$nexus" drill show "$1" --json || true; }
# Prints how many cuts a node has begun, or ended.
cuts() { grep -c "$2" "$dir/$1/node.log" || true; }
has_begun() { [ "$(cuts "$1" "a drill cuts")" = "$2" ]; }
at_least() { [ "$2" -ge "$3" ] || fail "$1 is $2, expected at least $3: $("$nexus" drill show)"; }

job=$(submit drilled)
for rank in 0 1 2; do until_logged 60 ^version "$job" --rank $rank; done

# Refusals change nothing.
expect 66 "paris.*site-1" "$nexus" drill cut paris
expect 64 "--for" "$nexus" drill cut site-1 --for 2h
expect 66 "no drill has run" "$nexus" drill show
expect 66 "there is no drill x" "$nexus" drill show x
operator=$("$nexus" token create op --role operator --json | field token)
until_true 30 "the master knows the token" expect 77 "admin" "$nexus" drill cut site-1 --token "$operator"
expect 0 "No drill has run" "$nexus" drill list

# The leader is cut off. The others elect one, and the training waits for the site.
has_measured() {
    at_least "the time without a leader" "$(report "$id" | field leaderless_ms)" 1
    at_least "the pause" "$(report "$id" | field pause_ms)" 4000
    expect 0 "$job +running +[0-9]+s +3 +0" "$nexus" drill show "$id"
    expect 0 "worker w${first#m} .*(lost|unreachable)" "$nexus" events --topic worker
}
# If a node stands still, another master may lead when the cut begins, or the worker gets more than 7 s to report.
for id in 1 2 3 4; do
    first=$(leader)
    expect 0 "Result +recovered" "$nexus" drill cut "site-${first#m}" --for 7s
    expect 0 "Restarted ranks +0$" "$nexus" drill show $id
    (has_measured) && break
    [ $id -lt 4 ] || fail "no drill has measured the cut"
done
expect 0 "drill_cut.*drill_mended.*drill_recovered" tr -d '\n' < <("$nexus" events --topic site)
expect 0 "admin .* startDrill +site-${first#m} +done" "$nexus" audit list

# The command and the leader die during a cut of another site. The leader comes back without a cut.
id=$((id + 1))
second=$(leader)
other=$((${second#m} % 3 + 1))
"$nexus" drill cut "site-$other" --for 5s >/dev/null 2>&1 &
until_true 30 "the second cut" has_begun "$second" $id
kill -9 $! "$(pid_of "$second")"
expect 0 "master $second has measured nothing" "$nexus" drill show $id --wait --patience 60
[ "$(report $id | field phase)" = recovered ] || fail "$(report $id)"
has_begun "$second" $id || fail "the restarted master has begun the cut again"
[ "$(cuts "w$other" "the cut of the drill has ended")" = $id ] || fail "w$other is still cut off"

touch "$work/hurry"
expect 0 succeeded "$nexus" job watch "$job" --timeout 120
[ "$(report $id | field restarts)" = 0 ] || fail "$(report $id)"
calm=$(submit calm)
expect 0 succeeded "$nexus" job watch "$calm" --timeout 120
[ "$(hash_of "$job")" = "$(hash_of "$calm")" ] || fail "the drills have changed the result"

# Without one master, a cut of another one's site leaves no majority. A worker does not come back.
id=$((id + 1))
third=$(leader)
frozen=m$((${third#m} % 3 + 1))
NEXUS_API_ENDPOINT=$("$nexus" master list --wide | awk -v name="$third" '$1 == name { print $NF }')
export NEXUS_API_ENDPOINT
thaw() { kill -CONT "$(pid_of "$frozen")" "$(pid_of w1)"; }
at_exit thaw
kill -STOP "$(pid_of "$frozen")"
until_true 30 "a silent master" expect 0 "^$frozen +unknown +no " "$nexus" status
expect 75 "no side would have a majority.*--force" "$nexus" drill cut "site-${third#m}"
expect 0 "still cutting" "$nexus" drill cut "site-${third#m}" --for 2s --timeout 1s --force --detach
kill -STOP "$(pid_of w1)"
expect 1 "worker w1 does not answer" "$nexus" drill show $id --wait
at_least "the time without a leader" "$(report $id | field leaderless_ms)" 1000
expect 0 "$id .*failed.*$((id - 1)) .*recovered.*$((id - 2)) .*recovered" tr -d '\n' < <("$nexus" drill list)
