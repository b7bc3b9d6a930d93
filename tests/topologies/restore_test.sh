#!/usr/bin/env bash
# Restores one backup three times while the worker runs on and remembers what the masters forget.
# shellcheck source=tests/topologies/lib.sh
. "$(dirname "$0")/lib.sh"
start_cluster --masters 3 --workers 1 --sites 1
cd "$work"

# The masters are this test's own processes, so that it can stop them without the worker.
"$nexus" down >/dev/null
declare -A pids
start() { "$nexus" "$1" --config "$dir/$2/$1.yaml" & pids[$2]=$!; }
start_masters() { for m in m1 m2 m3; do start master $m; done; until_true 60 "a leader" "$nexus" kv put up yes; }
lose_masters() {
    kill "${pids[m1]}" "${pids[m2]}" "${pids[m3]}"
    wait "${pids[m1]}" "${pids[m2]}" "${pids[m3]}" || true
    rm -r "$dir"/m?/log "$dir"/m?/ledger
}
stop_nodes() {
    kill "${pids[@]}" 2>/dev/null
    wait
}
at_exit stop_nodes
start_masters
start worker w1

# Each job must get an ID of its own, and print its own word and nothing else.
run_script() {
    echo "echo $1" >train.sh
    id=$("$nexus" job submit train.sh --cpu 0.1)
    "$nexus" job watch "$id" --timeout 60 >/dev/null || fail "job $id does not succeed"
    [ "$("$nexus" job logs "$id")" = "$1" ] || fail "job $id printed $("$nexus" job logs "$id"), not $1"
    ! grep -qxF "$id" ids || fail "$id was given twice"
    echo "$id" >>ids
}
index() { "$nexus" job list --json | field index; }
touch ids

# A job runs through all restores. After the backup its rank fails once: the worker is an attempt ahead.
waits=$(printf 'name: waits\nresources: {cpu: 0.1}\nrestart: {attempts: 3}\ncommand: [sh, -c, "%s"]\n' \
    'echo started; while [ ! -e finish ]; do rm fail 2>/dev/null && exit 1; sleep 0.1; done' | "$nexus" job submit -)
until_logged 60 started "$waits"
"$nexus" backup backup >/dev/null
touch "$dir/w1/tasks/$waits.0/fail"
until_logged 60 started "$waits" --attempt 1
run_script forgotten

lose_masters
expect 0 'revoked or rotated since the backup are valid again' "$nexus" restore backup --dir "$dir"
start_masters
run_script first
[ "$("$nexus" job show "$waits" --json | field epoch)" -gt 1000000 ] || fail "ranks would ignore the epoch of $waits"
[[ $id =~ ^train-[a-z0-9]{5}-2$ ]] || fail "the ID after a restore is $id"
tag=${id%-*}
run_script second
[ "$id" = "$tag-3" ] || fail "$id does not follow $tag-2"
expect 0 "$id" "$nexus" job list
before=$(index)

lose_masters
"$nexus" restore backup --dir "$dir" >/dev/null 2>&1
start_masters
run_script third
[ "$(index)" -gt $((before + 1000000)) ] || fail "log indexes are used twice: $(index) after $before"
"$nexus" audit verify >/dev/null || fail "the worker does not trust the audit"

lose_masters
for m in m1 m2 m3; do
    expect 0 'restore all masters with --gap [0-9]+' "$nexus" restore backup --config "$dir/$m/master.yaml"
done
start_masters
run_script fourth
grep -oE 'https://127.0.0.1:[0-9]+' "$dir/client.yaml" | while read -r endpoint; do
    expect 0 succeeded "$nexus" job show "$id" --endpoint "$endpoint" --patience 30
done

touch "$dir/w1/tasks/$waits.0/finish"
"$nexus" job watch "$waits" --timeout 60 >/dev/null || fail "the job from before the backup does not end"
