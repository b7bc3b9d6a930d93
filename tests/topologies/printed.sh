# shellcheck shell=bash disable=SC2154
# Sets up a cluster with the commands that nexus prints, as a user pastes them. Source it after internet.sh.
# Each machine has a home directory of its own, and a shell with nexus on its PATH.
PATH=$build:$PATH

# on MACHINE COMMAND...: runs it as the user of that machine.
on() {
    mkdir -p "$work/homes/$1"
    at "$1" env HOME="$work/homes/$1" "${@:2}"
}
# paste_on MACHINE LINE: runs a line of shell in the background, with an empty log. $! is its process.
paste_on() {
    mkdir -p "$work/homes/$1"
    rm -f "$dir/$1/node.log"
    start_at "$1" "$1" env HOME="$work/homes/$1" bash -c "exec $2"
}
has_printed() { grep -qE -- "$2" "$dir/$1/node.log"; }
await_printed() { until_true 60 "$1 prints: $2" has_printed "$@"; }

# new_cluster MACHINE ARGUMENT...: runs nexus master --new. Sets $worker_command.
new_cluster() {
    paste_on "$1" "nexus master --new ${*:2}"
    await_printed "$1" "To add a master"
    # shellcheck disable=SC2034
    worker_command=$(grep -o "nexus worker --master .*" "$dir/$1/node.log")
}
# add_master INVITING_MACHINE NEW_MACHINE HOST: sets $master_command.
add_master() {
    master_command=$(on "$1" nexus master invite "$3" 2>/dev/null)
    paste_on "$2" "$master_command"
    await_printed "$2" "is a voter"
}
# add_worker MACHINE [OPTION...]: all machines have the same host name, so the worker needs a name.
add_worker() { paste_on "$1" "$worker_command --name $* --cpu 1"; }
sees_worker() { on "$1" nexus worker list | grep -E "^$2 .* active +yes "; }
# runs_job MACHINE RANKS: the user there runs a job with a rank on each of so many workers.
runs_job() {
    mkdir -p "$work/job"
    echo '{name: hello, command: ["true"]}' >"$work/job/job.yaml"
    on "$1" timeout 60 nexus job submit "$work/job/job.yaml" --ranks "$2" --cpu 1 --wait
}

master_dir() { echo "$work/homes/$1/.local/share/nexus/master.d"; }
master_pid() { cat "$(master_dir "$1")/node.lock"; }
