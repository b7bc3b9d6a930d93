# shellcheck shell=bash disable=SC2154
# What the tests of new keys in a training share. Source it after internet.sh.

# w1 and w2 are behind NAT, and w3 is open. So there are direct paths, workers that dial back, and tunnels.
start_three_sites() {
    add_public server 1
    add_two_homes
    add_public w3 13
    start_master server 198.51.100.1
    start_worker w1 home1
    start_worker w2 home2
    start_worker w3 office
    await_workers w1 w2 w3
}
# start_sums PROGRAM parameters|communicator: a job of steady_sums.c with a rank on each worker. Sets $job.
start_sums() {
    rm -f "$work"/steps/*
    : >"$work/steps/0"
    printf '%s\n' "name: sums" "gang: {min: 3}" "resources: {cpu: 1}" "restart: {attempts: 0}" \
        "aggregation: {shards: 3, codec: none, learning_rate: 1, momentum: 0}" "command: [$1, $work/steps, '50000', $2]" >"$work/sums.yaml"
    job=$(admin job submit "$work/sums.yaml" --json | field id)
    advances 60
}
stop_sums() {
    expect_same_processes
    admin job stop "$job" >/dev/null
    nexus_as="admin" until_ended 60 "$job" cancelled
}
# rotate NAME|--all: the training must go on afterwards.
rotate() {
    expect 0 "has a new key" admin worker rotate "$1" --timeout 60
    advances 60
}
session_of() { admin worker show "$1" --json | field session; }
has_other_session() { local now; now=$(session_of "$1") && [ "$now" != "$2" ]; }
# The worker starts with a key that is not its ID.
restart_worker() {
    local session
    session=$(session_of "$1")
    stop_process TERM "$(pid_of "$1")"
    start_at "$1" "$1" "$nexus" worker --master "$url" --name "$1" --dir "$dir/$1" --cpu 1
    until_true 60 "$1 is back" has_other_session "$1" "$session"
    await_workers "$1"
}
