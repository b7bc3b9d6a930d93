# What the tests of upgrades share: the nodes of a release, each from the build that is installed for it, and their load.
# A job in C trains with aggregators and checkpoints, trainings with PyTorch run beside it, and a client writes.
#   . upgrade.sh; start_release COMMIT; start_load; (upgrade); finish_training; check_ledger
# shellcheck source=tests/topologies/lib.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
cd "$work" || exit
mkdir installed

masters=(m1 m2 m3) workers=(w1 w2)
declare -A pids
at_exit 'kill "${pids[@]}" 2>/dev/null; wait'
install_build() { ln -sfn "$1" "installed/$2"; } # BUILD NODE
start() { # KIND NODE
    PATH=$work/bin/$2:$root/tests/releases:$PATH "$work/installed/$2/nexus" "$1" --config "$dir/$2/$1.yaml" &
    pids[$2]=$!
}
stop() { # NODE...
    local node
    for node in "$@"; do kill "${pids[$node]}"; done
    for node in "$@"; do
        wait "${pids[$node]}" || fail "$node has not stopped cleanly"
        unset "pids[$node]"
    done
}
all_live() { [ "$("$1/nexus" worker list --json | grep -oE '"alive": ?true' | wc -l)" = ${#workers[@]} ]; } # BUILD
start_all() { # BUILD
    local node
    for node in "${masters[@]}" "${workers[@]}"; do install_build "$1" "$node"; done
    for node in "${masters[@]}"; do start master "$node"; done
    for node in "${workers[@]}"; do start worker "$node"; done
    until_true 60 "the workers" all_live "$1"
}
endpoint() { grep -oE 'https://127.0.0.1:[0-9]+' "$dir/client.yaml" | sed -n "${1#m}p"; }
attempts() { "$nexus" job show "$1" --json | /usr/bin/python3 -c \
    'import json, sys; print(*(task["attempt"] for task in json.load(sys.stdin)["tasks"]))'; }
await_job() { "$nexus" job watch "$1" --timeout 300 >/dev/null || fail "$1 fails: $("$nexus" job logs "$1" | tail -40)"; }

# start_release COMMIT: sets $old to the build of that release.
start_release() {
    old=$("$root/tests/releases/build" "$1") || exit $(($? == 69 ? 77 : 1))
    start_build "$old" 0
}
start_build() { # BUILD PORT
    local node
    old=$1
    "$old/nexus" up --dir "$dir" --port "$2" --masters ${#masters[@]} --workers ${#workers[@]} --sites 1 --detach >/dev/null
    "$old/nexus" down >/dev/null

    # The rank is compiled for the release. It loads the library that is installed on its worker.
    mkdir bin
    cc "$root/tests/topologies/release_rank.c" -o bin/compiled -I"$old/include" -L"$old" -lnexus
    for node in "${workers[@]}"; do
        mkdir "bin/$node"
        printf '#!/bin/sh\nLD_LIBRARY_PATH=%s exec %s "$@"\n' "$work/installed/$node" "$work/bin/compiled" >"bin/$node/release_rank"
        chmod +x "bin/$node/release_rank"
    done
    start_all "$old"
}

# check_command COMMAND TEXT JOB [OPTION...]: it can submit a job with these options, read its output, fetch what it has written,
# and show the cluster with that other job.
check_command() {
    local id words
    echo "echo $2; echo $2 >result" >script.sh
    printf 'name: small\ncommand: [sh, script.sh]\nfiles: [script.sh]\noutputs: [result]\nresources: {cpu: 0.1}\ngang: {min: %s}\n' \
        ${#workers[@]} >small.yaml
    id=$("$1" job submit small.yaml "${@:4}")
    "$1" job watch "$id" --timeout 120 >/dev/null || fail "$2: $id of $1 fails"
    expect 0 "$2" "$1" job logs "$id"
    "$1" job fetch "$id" "fetched-$id" >/dev/null
    expect 0 "^ *${#workers[@]} $2\$" uniq -c < <(find "fetched-$id" -name result -exec cat {} +)
    for words in status "job list" "job show $3" "worker list" "worker show w1" "master list" "token list" "audit verify"; do
        # shellcheck disable=SC2086 # these are several words
        expect 0 "" "$1" $words
    done
}

# ---- the job in C, and the writes

# Until its file exists, this job and those with PyTorch are slow enough to last ten minutes.
hurry=../../../../hurry # $work/hurry from the directory of a rank: a stored job names no path of this machine
train() { # HURRY_FILE
    local copy='copy: [checkpoints]' exact=', exact: true'
    [[ $old != */release-de08fde/* ]] || copy='' exact=''
    "$old/nexus" job submit - <<YAML
name: train
command: [release_rank, "1500", "0", "400"]
env: {RELEASE_RANK_HURRY: $1}
gang: {min: ${#workers[@]}}
resources: {cpu: 0.1}
aggregation: {shards: 2, momentum: 0.9, learning_rate: 0.01$exact}
checkpoint: {$copy}
YAML
}
write() { for ((i = 0; ; i++)); do ! "$old/nexus" kv put "written/$i" $i >/dev/null || echo $i >>acknowledged; sleep 0.5; done; }
stop_writer() {
    kill "${pids[writer]}"
    unset 'pids[writer]'
}

# Sets $job to the training, and $expected to its result without an upgrade.
start_load() {
    job=$(train /)
    "$old/nexus" job watch "$job" --timeout 300 >/dev/null
    expected=$("$old/nexus" job logs "$job" --rank 0 | grep hash)
    job=$(train "$hurry")
    write &
    pids[writer]=$!
    until_true 120 "10 acknowledged writes" awk 'END { exit NR < 10 }' acknowledged
}

version() { "$nexus" job metrics "$job" --name version --json | grep -oE '"step": ?[0-9]+' | grep -oE '[0-9]+' | sort -n | tail -1; }
has_passed() { [ "$(version)" -gt "$1" ]; }

# The training has the same bits as without the upgrade.
finish_training() {
    local rank
    touch hurry
    await_job "$job"
    for rank in "${!workers[@]}"; do expect 0 "^$expected\$" "$nexus" job logs "$job" --rank "$rank"; done
}

# read_back BUILD: its Python client finds the training, and each write that was acknowledged.
read_back() {
    PYTHONPATH=$1/python PYTHONDONTWRITEBYTECODE=1 /usr/bin/python3 -c '
import nexus, sys
cluster = nexus.Client()
assert cluster.get_job(sys.argv[1]).job.id == sys.argv[1]
for i in open("acknowledged").read().split():
    assert cluster.get_entry(f"written/{i}").data.decode() == i, i' "$job"
}

# check_ledger BUILD: no acknowledged write is lost, and the masters agree.
check_ledger() {
    local master
    read_back "$1"
    for master in m2 m3; do [ "$(jobs_of $master)" = "$(jobs_of m1)" ] || fail "m1 and $master have different jobs"; done
    echo "$(wc -l <acknowledged) acknowledged writes are there"
}
jobs_of() { "$nexus" job list --json --endpoint "$(endpoint "$1")" | sed -E 's/"index": ?[0-9]+//'; }

# ---- trainings with PyTorch, of tests/releases/release_trainer.py

samples=1200
learn() { # NAME GANG HURRY_FILE [HOLD_SAMPLE]
    "$old/nexus" job submit - <<YAML
name: $1
command: [release_trainer.py, "$samples", "1", $3, every=4, codec=none, outer_lr=0.8, outer_momentum=0.5]
env: {HOLD_SAMPLE: "${4:-$samples}", PYTHONDONTWRITEBYTECODE: "1"}
gang: {$2}
resources: {cpu: 0.1}
aggregation: {shards: 2}
YAML
}
learn_fixed() { learn fixed 'min: 2' "$@"; }
learn_elastic() { learn elastic 'min: 2, max: 2, elastic: true' "$1"; }

# last_word JOB RANK FIRST_WORD NUMBER: prints that word of the last such line of the rank's present attempt.
last_word() { "$nexus" job logs "$1" --rank "$2" | awk -v first="$3" -v number="$4" '$1 == first { word = $number } END { print word; exit word == "" }'; }
counted() { last_word "$1" "$2" sample 4; } # JOB RANK
has_counted() { [ "$(counted "$1" "$2")" -ge "$3" ]; } # JOB RANK SAMPLES

# expect_one_model JOB [HASH]: the job succeeds, has trained each batch, and its ranks end with the same bits.
expect_one_model() {
    local rank hash
    await_job "$1"
    hash=${2:-$(last_word "$1" 0 hash 2)}
    for rank in 0 1; do
        expect 0 "^end counted $samples " "$nexus" job logs "$1" --rank $rank
        expect 0 "^$hash\$" last_word "$1" $rank hash 2
    done
}
