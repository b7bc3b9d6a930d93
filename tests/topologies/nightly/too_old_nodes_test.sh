#!/usr/bin/env bash
# A running cluster gets this release node by node, and skips one. Each node that does not fit is refused with the reason, and
# the cluster is whole again after the last one. The old program is a double: today's code with an earlier number.
# shellcheck source=tests/topologies/lib.sh
. "$(dirname "$0")/../lib.sh"
old=$build/tests/too_old
number=$(($("$nexus" version | cut -d. -f2) - 2))
cd "$work"

declare -A pids
at_exit 'kill "${pids[@]}" 2>/dev/null; wait'
start() { # BUILD KIND NODE
    ln -sfn "$1" "installed-$3"
    "$work/installed-$3/nexus" "$2" --config "$dir/$3/$2.yaml" >>"$dir/$3/node.log" 2>&1 &
    pids[$3]=$!
}
stop() { kill "${pids[$1]}"; wait "${pids[$1]}" || fail "$1 has not stopped cleanly"; unset "pids[$1]"; }
upgrade() { stop "$2"; start "$build" "$1" "$2"; } # KIND NODE
at() { "${@:2}" --endpoint "$(grep -oE 'https://127.0.0.1:[0-9]+' "$dir/client.yaml" | sed -n "${1#m}p")"; }
too_old() { echo "$1 has Nexus 0\.$number, which is too old for 0\.[0-9]+: upgrade release by release, or stop all and upgrade in one step"; }
run_job() { "$1" job watch "$(echo '{name: short, command: ["true"], resources: {cpu: 0.1}}' | "$1" job submit -)" --timeout 120; }

"$old/nexus" up --dir "$dir" --port 0 --masters 3 --workers 2 --sites 1 --detach >/dev/null
"$old/nexus" down >/dev/null
for node in m1 m2 m3; do start "$old" master $node; done
start "$old" worker w1
until_true 60 "the old cluster answers" "$old/nexus" status
job=$("$old/nexus" job submit - <<YAML
name: long
command: [sh, -c, "echo started; until [ -e $work/end ]; do sleep 0.2; done"]
resources: {cpu: 0.1}
YAML
)
nexus_as=$old/nexus until_logged 60 started "$job"

echo "== a new worker takes no work from old masters"
start "$build" worker w2
until_true 60 "w2 says why" grep -E "$(too_old 'master m.')" "$dir/w2/node.log"
until_true 60 "the masters show that" expect 0 "lost .worker w2 has Nexus .*, which is too new for 0\.$number" "$old/nexus" worker show w2

echo "== a new master stays out of an old majority"
upgrade master m3
until_true 60 "m3 says why" grep -E "$(too_old 'master m1')" "$dir/m3/node.log"
until_true 60 "the old masters go on" at m1 "$old/nexus" kv put old yes
until_true 60 "m3 shows that" expect 0 "Refused +$(too_old 'master m.')" at m3 "$nexus" status --stale
until_true 60 "the old masters show that" expect 0 "m3 +refused" at m1 "$old/nexus" status
expect 66 "" at m3 "$nexus" kv get old --stale

echo "== a new majority leaves out the old master and the old worker"
upgrade master m2
until_true 60 "the new masters go on" at m3 "$nexus" kv put new yes
expect 0 yes at m3 "$nexus" kv get old
expect 66 "" at m1 "$old/nexus" kv get new --stale
stop m1
until_true 60 "w1 is lost" expect 0 "lost.*$(too_old 'worker w1')" "$nexus" worker list
expect 0 "$(too_old 'worker w1')" "$nexus" worker show w1
expect 0 "^Release +0\.$number\$" "$nexus" worker show w1
expect 75 "too old.*nexus worker reload" "$nexus" worker restart w1
until_true 60 "the status names w1" expect 0 "$(too_old 'worker w1')" "$nexus" status
until_true 60 "m2 says why" grep -E "$(too_old 'worker w1')" "$dir/m2/node.log"
until_true 60 "the rank moves to w2" expect 0 '"attempt": ?1' "$nexus" job show "$job" --json
run_job "$nexus" >/dev/null

echo "== after the last upgrade, nothing is refused"
start "$build" master m1
ln -sfn "$build" installed-w1
"$nexus" worker reload "$dir/w1" >/dev/null
until_true 60 "m1 catches up" expect 0 yes at m1 "$nexus" kv get new
until_true 60 "w1 is active" expect 0 active "$nexus" worker show w1
is_whole() { "$nexus" status --json | grep -E '"refused": ?\[\]'; }
until_true 60 "the status is clean" is_whole
touch end
"$nexus" job watch "$job" --timeout 120 >/dev/null
