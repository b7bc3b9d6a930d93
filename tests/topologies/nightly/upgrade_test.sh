#!/usr/bin/env bash
# A cluster of the last release is upgraded node by node, as docs/operate/upgrades.md says. Meanwhile a job trains with
# aggregators and checkpoints, a client writes, and after each node both commands run a job with files.
# OLD_BUILD names a build of that release; without it, the release is built from git.
# shellcheck source=tests/topologies/lib.sh
. "$(dirname "$0")/../lib.sh"
release=7317fe0
old=${OLD_BUILD:-}
if [ -z "$old" ]; then
    git -C "$root" cat-file -e "$release^{commit}" || { echo "skipped: git lacks $release, and OLD_BUILD is not set"; exit 77; }
    old=$work/old/build
    mkdir "$work/old"
    git -C "$root" archive $release | tar -x -C "$work/old"
    cmake -S "$work/old" -B "$old" -G Ninja -DCMAKE_BUILD_TYPE=Debug -DBUILD_TESTING=OFF >/dev/null
    cmake --build "$old" --target nexus nexus_shared >/dev/null
fi
old=$(realpath "$old")
cd "$work"

# The rank is compiled once, for the release. It loads the library of its worker.
mkdir bin
cc "$root/tests/topologies/release_rank.c" -o bin/compiled -I"$old/include" -L"$old" -lnexus
declare -A pids
start() { # BUILD KIND NAME
    mkdir -p "bin/$3"
    printf '#!/bin/sh\nLD_LIBRARY_PATH=%s exec %s "$@"\n' "$1" "$work/bin/compiled" >"bin/$3/release_rank"
    chmod +x "bin/$3/release_rank"
    PATH=$work/bin/$3:$PATH "$1/nexus" "$2" --config "$dir/$3/$2.yaml" &
    pids[$3]=$!
}
stop() { kill "${pids[$1]}"; wait "${pids[$1]}" || fail "$1 has not stopped cleanly"; unset "pids[$1]"; }
stop_all() {
    local status=$?
    set +e
    kill "${pids[@]}" 2>/dev/null
    wait
    return $status
}
"$old/nexus" up --dir "$dir" --port 0 --masters 3 --workers 3 --sites 1 --detach >/dev/null
"$old/nexus" down >/dev/null
trap 'stop_all; finish' EXIT
for m in m1 m2 m3; do start "$old" master $m; done
for w in w1 w2 w3; do start "$old" worker $w; done
count() { [ "$("$nexus" "${@:3}" --json | grep -oE "$2" | wc -l)" = "$1" ]; }
until_true 60 "three workers" count 3 '"alive": ?true' worker list

train() { # HURRY_FILE
    "$old/nexus" job submit - <<YAML
name: train
command: [release_rank, "3000", "0", "200"]
env: {RELEASE_RANK_HURRY: $1}
gang: {min: 3}
resources: {cpu: 0.1}
aggregation: {shards: 2, momentum: 0.9, learning_rate: 0.01, exact: true}
checkpoint: {copy: [checkpoints]}
YAML
}
whole=$(train /)
"$old/nexus" job watch "$whole" --timeout 300 >/dev/null
expected=$("$old/nexus" job logs "$whole" --rank 0 | grep hash)
job=$(train "$work/hurry")

write() { for ((i = 0; ; i++)); do ! "$old/nexus" kv put "written/$i" $i >/dev/null || echo $i >>acknowledged; sleep 0.05; done; }
write &
pids[writer]=$!

version() { "$nexus" job metrics "$job" --name version --json | grep -oE '"step": ?[0-9]+' | grep -oE '[0-9]+' | sort -n | tail -1; }
reached() { [ "$(version)" -ge "$1" ]; }
# The training goes on, and each command can submit a job, read its output, and fetch what it has written.
check() {
    local command id version
    version=$(version) || version=0
    until_true 120 "$1: the training goes on" reached $((version + 20))
    for command in "$old/nexus" "$nexus"; do
        echo "echo $1; echo $1 >result" >script.sh
        printf 'name: small\ncommand: [sh, script.sh]\nfiles: [script.sh]\noutputs: [result]\nresources: {cpu: 0.1}\ngang: {min: 3}\n' >small.yaml
        id=$("$command" job submit small.yaml)
        "$command" job watch "$id" --timeout 120 >/dev/null || fail "$1: $id of $command fails"
        expect 0 "$1" "$command" job logs "$id"
        "$command" job fetch "$id" "fetched-$id" >/dev/null
        expect 0 "^$1 $1 $1\$" xargs < <(find "fetched-$id" -name result -exec cat {} +)
        for words in status "job list" "job show $job" "worker list" "master list" "token list" "audit verify"; do
            # shellcheck disable=SC2086 # these are several words
            expect 0 "" "$command" $words
        done
    done
    PYTHONPATH=$old/python PYTHONDONTWRITEBYTECODE=1 /usr/bin/python3 -c \
        'import nexus, sys; assert nexus.Client().get_job(sys.argv[1]).job.id == sys.argv[1]' "$job"
    echo "$1: the training is at version $(version)"
}
check before

endpoint() { grep -oE 'https://127.0.0.1:[0-9]+' "$dir/client.yaml" | sed -n "${1#m}p"; }
for m in m1 m2 m3; do
    stop $m
    start "$build" master $m
    until_true 60 "$m answers" "$nexus" kv put "upgraded/$m" yes --endpoint "$(endpoint $m)"
    # Masters of both releases lead while they are mixed.
    for leader in m3 m1; do
        leads() { [ "$(leader)" = "$leader" ] || { "$nexus" master transfer --to "$leader"; false; }; }
        until_true 60 "$leader leads" leads
        check "$m-$leader"
    done
done
expect 0 '^0 0 0$' xargs < <("$nexus" job show "$job" --json | /usr/bin/python3 -c \
    'import json, sys; print(*(task["attempt"] for task in json.load(sys.stdin)["tasks"]))')

is_empty() { "$nexus" job show "$job" --json | /usr/bin/python3 -c '
import json, sys
job = json.load(sys.stdin)
sys.exit(any(one["worker"] == sys.argv[1] for one in job["tasks"] + job["shards"]))' "$1"; }
for w in w1 w2 w3; do
    expect 75 "older release.*nexus worker drain $w" "$nexus" worker restart $w
    expect 75 "cannot restart itself" "$nexus" worker reload "$dir/$w"
    "$nexus" worker drain $w >/dev/null
    until_true 120 "$w is empty" is_empty "$("$nexus" key "$dir/$w/node.key")"
    stop $w
    start "$build" worker $w
    "$nexus" worker undrain $w >/dev/null
    until_true 60 "$w is back" count 3 '"alive": ?true' worker list
    expect 0 "has restarted" "$nexus" worker restart $w
    check $w
done

touch hurry
"$nexus" job watch "$job" --timeout 300 >/dev/null || fail "$job fails: $("$nexus" job logs "$job")"
for rank in 0 1 2; do
    # Each rank has moved, and has found its checkpoint and the parameters.
    expect 0 "^checkpoint [1-9][0-9]* version [1-9][0-9]* $expected\$" xargs < <("$nexus" job logs "$job" --rank $rank)
done

kill "${pids[writer]}"
unset 'pids[writer]'
[ "$(wc -l <acknowledged)" -ge 20 ] || fail "too few writes were acknowledged"
while read -r i; do expect 0 "^$i\$" "$nexus" kv get "written/$i"; done <acknowledged
jobs_of() { "$nexus" job list --json --endpoint "$(endpoint "$1")" | sed -E 's/"index": ?[0-9]+//'; }
for m in m2 m3; do [ "$(jobs_of $m)" = "$(jobs_of m1)" ] || fail "m1 and $m have different jobs"; done
echo "$(wc -l <acknowledged) acknowledged writes are there"
