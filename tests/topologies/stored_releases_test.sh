#!/usr/bin/env bash
# What each release has stored opens whole. tests/releases/store has made
# the archives. Of 0.3.0 and later releases, only some trainings with PyTorch continue, unless ALL_TRAININGS is set.
# FROM_RELEASE=COMMIT tries only that release.
# shellcheck source=tests/topologies/lib.sh
. "$(dirname "$0")/lib.sh"
# shellcheck source=tests/releases/archive.sh
. "$root/tests/releases/archive.sh"
PATH=$build/tests:$root/tests/releases:$PATH
cd "$work"
take_stored_port
touch hurry # for release_trainer.py

# start JOB...: of the stored trainings with PyTorch, only these go on, or the first of them. They are then in $trainings.
start() {
    local job
    trainings=()
    for job in "$@"; do
        if [ -d "cluster/w1/logs/$job" ] && python_loads_library; then trainings+=("$job"); fi
    done
    [[ ! -d cluster/w1/logs/replica-7 || -n ${ALL_TRAININGS:-} ]] || trainings=("${trainings[@]:0:1}")
    start_cluster --masters 1 >/dev/null
    for job in learn-4 elastic-5 fixed-6 replica-7 ddp-8 resumed-13 paced-14 objects-19; do
        [[ ! -d cluster/w1/logs/$job || " ${trainings[*]} " = *" $job "* ]] || "$nexus" job stop $job >/dev/null || true
    done
}
stop() { "$nexus" down >/dev/null; }
api() {
    curl -sS --cacert "$dir/authority.pem" -H "Authorization: Bearer $(sed -n 's/^token: //p' "$dir/client.yaml" | tr -d '"')" \
        -H "Content-Type: application/json" "https://127.0.0.1:17401/api/v1/$1" "${@:2}"
}

# contains FILE [FIELD...]: the JSON on standard input has every value of the file, except in the log index and these fields.
contains() {
    /usr/bin/python3 -c '
import json, sys
RENAMED = {"max_runtime_ms": "max_runtime", "grace_ms": "grace", "delay_ms": "delay", "chunk_bytes": "chunk_size"}
def check(path, then, now):
    if path == ".users":  # the list has the admin only while it has jobs
        then, now = ({user["name"]: user for user in users if user["name"] != "admin"} for users in (then, now))
    if isinstance(then, dict) and then.pop("int2", False):  # 0.5.0 and 0.6.0 have answered with this flag
        then["codec"] = "int2"
    if isinstance(then, (dict, list)):
        for key in then if isinstance(then, dict) else range(len(then)):
            if key not in sys.argv[2:] and f"{path}.{key}" not in (".index", ".models.index"):
                check(f"{path}.{key}", then[key], now[RENAMED.get(key, key)])
    elif then != now:
        sys.exit(f"{path} is {now!r}, and was {then!r}")
check("", json.load(open(sys.argv[1])), json.load(sys.stdin))' "$@" || fail "$release: $1 differs"
}

check_ledger() {
    local job
    for i in $(seq 20); do expect 0 "^value $i\$" "$nexus" kv get "key/$i"; done
    "$nexus" job show hello-1 --json | contains said/hello.json
    "$nexus" job metrics whole-2 --json | contains said/metrics.json
    until_logged 30 '^hello world$' hello-1
    [ -e said/alice.token ] || return 0
    expect 0 hello-1 "$nexus" job list --token "$(cat said/alice.token)"
    expect 77 '' "$nexus" job list --token "$(cat said/bob.token)"
    expect 0 '' "$nexus" audit verify
    expect 0 '' "$nexus" audit verify --file said/audit.jsonl
    "$nexus" job fetch hello-1 "$work/said/fetched" >/dev/null
    expect 0 result grep -rh result said/fetched
    [ -e said/users.json ] || return 0
    "$nexus" user list --json | contains said/users.json used dominant_share running queued
    "$nexus" site list --json | contains said/sites.json active resources free nearest_master master_round_trip_us
    "$nexus" cluster roots --json | contains said/roots.json
    "$nexus" secret list --user alice --json | contains said/secrets.json
    expect 77 priority "$nexus" job submit said/secrets.yaml --priority 6 --token "$(cat said/alice.token)"
    [ -e said/purged.json ] || return 0
    "$nexus" job show purged-9 --json | contains said/purged.json
    expect 0 purged.by echo "$("$nexus" job fetch purged-9 said/gone 2>&1)"
    [ -e said/finished-12.json ] || return 0
    "$nexus" job show finished-12 --json | contains said/finished-12.json held_clock_ms
    for job in stopped-10 range-11 finished-12; do
        "$nexus" job model $job --list --json | contains said/$job.models.json held_clock_ms
        "$nexus" job model $job said/now.safetensors >/dev/null
        cmp said/now.safetensors said/$job.safetensors || fail "$release: the model of $job has other bytes"
    done
    [ -e said/models.sha256 ] || return 0
    rm -rf models
    mkdir models
    for job in large-15 wide-16 folder-17; do "$nexus" job model $job models/$job/ >/dev/null; done
    "$nexus" job model folder-17 models/average/ --average >/dev/null
    sha256sum models/*/* | sort | diff <(sort said/models.sha256) - || fail "$release: the folders of the models differ"
}

# check_secrets JOB: it gets the secrets from before and after the rotations of the root key.
check_secrets() {
    "$nexus" job watch "$1" --timeout 120 >/dev/null || fail "$release: $1 fails: $("$nexus" job show "$1")"
    expect 0 'FIRST OF ALICE, SECOND OF ALICE$' "$nexus" job logs "$1"
}

# check_training CHECKPOINT VERSION: the job continues from these, and gets the result that the release got.
check_training() {
    "$nexus" job watch half-3 --timeout 120 >/dev/null || fail "$release: half-3 fails: $("$nexus" job logs half-3)"
    for rank in 0 1; do
        expect 0 "^checkpoint $1 version $2 $(cat said/hash.txt)\$" xargs < <("$nexus" job logs half-3 --rank $rank)
    done
}

# The rank repeats the steps since its snapshot, with the same weights, optimizer and schedule.
check_learner() {
    "$nexus" job logs learn-4 --rank 1 | grep ^step >said/now.txt
    expect 0 '^step [59] ' head -1 said/now.txt
    expect 1 '^$' grep -vxFf said/learn.txt <(sed '/^step 10 /q' said/now.txt)
    expect 0 '^step 20 ' tail -1 said/now.txt
}

# check_counter JOB: the job continues with the weight that it had, and counts to the end. It may skip to its place.
check_counter() {
    "$nexus" job logs "$1" --rank 0 >said/now.txt
    awk '$1 == "progress" && $2 > 0 { exit !($4 >= 20 && $4 >= $2) }' said/now.txt || fail "$release: $1 begins anew: $(head said/now.txt)"
    expect 0 '^end 300 weight (28|29|30|31).$' cat said/now.txt
}

await() { "$nexus" job watch "$1" --timeout 240 >/dev/null || fail "$release: $1 fails: $("$nexus" job logs "$1")"; }
steps_of() { "$nexus" job logs "$1" --rank 0 | grep -E '^(sample|end) '; }

# check_trainer JOB SAMPLES: the job keeps at least so many samples that it had counted, and counts the others.
check_trainer() {
    steps_of "$1" >said/now.txt
    awk -v least="$2" '$1 == "sample" && $2 > 0 { exit !($2 >= least && $4 >= least) }' said/now.txt ||
        fail "$release: $1 begins anew: $(head said/now.txt)"
    expect 0 '^end counted 400 ' cat said/now.txt
}

# Today's jobs continue the stopped ones as the release's own jobs did: the fixed one to its end.
check_resume() {
    local fixed elastic
    if [ ! -e said/finished-12.txt ] || ! python_loads_library; then return 0; fi
    fixed=$("$nexus" job resume stopped-10)
    elastic=$("$nexus" job resume range-11)
    await "$fixed"
    steps_of "$fixed" | diff said/finished-12.txt - || fail "$release: $fixed differs from the job that the release has resumed"
    await "$elastic"
    check_trainer "$elastic" 20
    # Only today's job has the model of the checkpoint at its first batch.
    expect 0 '^sample 0 counted [1-9]' head -1 said/now.txt
    # It skips to its place with that batch.
    diff <(sed -n 2,3p said/resumed-13.txt) <(grep -v '^sample 0 ' said/now.txt | sed -n 1,2p) ||
        fail "$release: $elastic has another position or other weights"
}

# check_large_resume JOB [OPTION...]: its checkpoint has regions. The bulk gets the gradients of the one weight, so both must end equal.
check_large_resume() {
    local job weight
    if [ ! -e said/models.sha256 ] || ! python_loads_library; then return 0; fi
    job=$("$nexus" job resume "$@")
    await "$job"
    check_trainer "$job" 16
    weight=$(awk '$2 == "counted" { print $NF }' said/now.txt)
    expect 0 "^end bulk from $weight to $weight\$" tail -1 said/now.txt
}

# check_objects JOB: it continues a training, and ends with the variables and the best model that the release ends with.
check_objects() {
    "$nexus" job logs "$1" --rank 0 >said/now.txt
    expect 0 '(continues at step|joins after|continues after) [1-9]' cat said/now.txt
    grep '^end ' said/now.txt | diff said/objects.txt - || fail "$release: $1 has lost variables: $(cat said/now.txt)"
}
# check_objects_resume JOB: its new directory is empty, so the file of the best model must come from the checkpoint.
check_objects_resume() {
    local job
    if [ ! -e said/objects.txt ] || ! python_loads_library; then return 0; fi
    job=$("$nexus" job resume "$1")
    await "$job"
    check_objects "$job"
}

check_trainings() {
    local job
    check_training 20 "$saved"
    for job in "${trainings[@]}"; do
        await "$job"
        case $job in
        learn-4) check_learner ;;
        resumed-13) check_trainer "$job" 50 ;;
        paced-14) check_trainer "$job" 20; expect 0 ' from 1.00 to 1.00 ' cat said/now.txt ;;
        objects-19) check_objects "$job" ;;
        *) check_counter "$job" ;;
        esac
    done
    [ ! -e said/array.txt ] || check_secrets "$(cat said/array.txt)" # it has waited for half-3
}

for archive in "$root"/tests/releases/${FROM_RELEASE:-*}/cluster.tar.xz; do
    release=$(basename "$(dirname "$archive")")

    echo "$release: the directories"
    unpack "$archive"
    if [ -d cluster/w1/aggregators ]; then saved=20; else saved=0; fi
    start objects-19 paced-14 resumed-13 replica-7 ddp-8 learn-4 elastic-5
    check_ledger
    [ ! -e said/first_sample.txt ] ||
        until_true 30 "$release: the use over time" expect 0 "\"first_ms\":$(cat said/first_sample.txt)," api 'jobs/half-3/usage?history=true'
    check_trainings
    [[ -e said/models.sha256 && -z ${ALL_TRAININGS:-} ]] || check_resume
    check_large_resume large-15
    check_objects_resume kept-20
    stop

    echo "$release: the Raft log alone, and the masters' copies of checkpoints"
    unpack "$archive"
    rm -r cluster/m1/ledger
    [ ! -d cluster/m1/checkpoints ] || rm -r cluster/w1/tasks cluster/w1/chunks
    rm -rf cluster/w1/aggregators/{elastic-5,fixed-6,replica-7,ddp-8,resumed-13,paced-14,objects-19}
    start resumed-13 paced-14 ddp-8 replica-7 elastic-5 fixed-6 objects-19
    check_ledger
    check_trainings
    [ -z "${ALL_TRAININGS:-}" ] || check_resume
    # With two elastic ranks, a late contribution can count in only some chunks of the bulk.
    [ -z "${ALL_TRAININGS:-}" ] || check_large_resume wide-16 --ranks 1:1
    [ -z "${ALL_TRAININGS:-}" ] || check_objects_resume shared-21
    stop

    echo "$release: the backup"
    unpack "$archive"
    rm -r cluster/m1/log cluster/m1/ledger
    expect 0 "complete backup" "$nexus" backup --check backup # it lacks newer tables
    "$nexus" restore backup --dir "$dir" >/dev/null 2>&1 || fail "$release: the backup is refused"
    start
    check_ledger
    [ ! -e said/secrets.yaml ] || check_secrets "$("$nexus" job submit said/secrets.yaml --token "$(cat said/alice.token)")"
    stop
done

echo "checkpoints in checkpoint.dir itself, where the first release wrote them"
rm -r cluster
start_cluster --masters 1 --workers 1 >/dev/null
printf 'name: half\ncommand: [release_rank, "40", "20", "0"]\naggregation: {shards: 1}\ncheckpoint: {dir: %s}\n' "$work/shared" |
    "$nexus" job submit - >/dev/null
until_logged 60 holds half-1
stop
mv shared/half-1/* shared
start_cluster >/dev/null
"$nexus" job watch half-1 --timeout 120 >/dev/null
expect 0 '^checkpoint 20$' "$nexus" job logs half-1
