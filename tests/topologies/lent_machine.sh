# shellcheck shell=bash disable=SC2154,SC2034
# A cluster whose worker runs on a machine that somebody has lent. Source it after setup_lib.sh. Test doubles stand for its GPUs.
unshare --user --map-root-user --mount mount -t tmpfs none /mnt 2>/dev/null || { echo "skipped: needs user namespaces"; exit 77; }
start_cluster --masters 1 --workers 0 --sites 1
home=$work/home
mkdir -p "$home"/{data,results}
echo private >"$home/letter"
echo shared >"$home/data/set"
echo ok ok ok >"$work/gpus"
join=(--master "$(grep -o -m1 'https://[^", ]*' "$dir/client.yaml")" --token "$("$nexus" worker token --uses 9 2>/dev/null)")

# worker_with SANDBOX OPTION...: replaces this shell. lend: runs that in the background, as the worker $name.
worker_with() {
    exec env -u NEXUS_DIR HOME="$home" LD_LIBRARY_PATH="$build/tests/doubles${lent_libraries:+:$lent_libraries}" NEXUS_TEST_GPUS="$work/gpus" \
        /usr/bin/python3 -IS "$root/tests/topologies/lent_machine.py" "$1" "${lent_nexus:-$nexus}" worker "${join[@]}" \
        --name "${name:-pc}" --cpu 8 "${@:2}"
}
lend() {
    name=pc$((++lent))
    mkdir "$dir/$name"
    worker_with "$@" >"$dir/$name/node.log" 2>&1 &
    worker=$!
    until_true 60 "the worker $name" expect 0 " 3 GPUs" "$nexus" worker show "$name"
}
# mount_later FOLDER: prints a line for LENT_MOUNTS. When FOLDER.go exists, a disk with the file "marker" is mounted there.
mount_later() {
    mkdir -p "$1"
    echo "mount --make-rshared /; (until [ -e $1.go ]; do [ -d $1 ]; sleep .2; done; mount -t tmpfs none $1; echo original >$1/marker; : >$1.done) &"
}
take_back() {
    "$nexus" worker remove "$name"
    wait "$worker" || true
}
lent=0
# shellcheck disable=SC2016
at_exit 'kill -KILL "$worker" 2>/dev/null'

# job STATUS SCRIPT OPTION...: as run, for a script of the shell that is tried once. begin SCRIPT OPTION...: only starts it.
write_job() {
    printf '%s\n' 'set -e' 'no() { if (eval "$*") >/dev/null 2>&1; then echo "it can: $*"; exit 1; fi; }' "$1" >job.sh
    echo '{name: job, command: [sh, job.sh], files: [job.sh], restart: {attempts: 0}, stop: {grace: 1s}}' >job.yaml
}
job() { write_job "$2" && run "$1" job.yaml "${@:3}"; }
begin() { write_job "$1" && id=$("$nexus" job submit job.yaml "${@:2}"); }
await_log() { until_logged 60 "$2" "$1"; }
