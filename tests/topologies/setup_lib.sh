# shellcheck shell=bash
# What the tests of requirements and setup commands share. The current folder becomes a user's project.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
mkdir "$work/project"
cd "$work/project" || exit

wheel() { /usr/bin/python3 -IS "$root/tests/topologies/wheels.py" "$@"; }

# run STATUS ARGUMENTS...: submits a job and waits for that exit status. says searches the output and the job's log.
run() {
    local status=$1 got=0
    shift
    "$nexus" job submit --wait "$@" >"$work/said" 2>&1 || got=$?
    id=$(sed -n 's/^job \(.*\) is submitted.*/\1/p' "$work/said")
    "$nexus" job logs "$id" >>"$work/said" 2>&1 || true
    [ "$got" = "$status" ] || fail "submit $*: exit status $got, expected $status: $(cat "$work/said")"
}
says() { grep -qE -- "$1" "$work/said" || fail "expected \"$1\" in: $(cat "$work/said")"; }

# Checks how many entries the cache of worker w1 has.
has_entries() { [ "$(find "$dir/w1/environments" -mindepth 2 -maxdepth 2 -name '*-*' | wc -l)" = "$1" ]; }

# restart_with LINE: adds a line to the configuration of w1.
restart_with() {
    "$nexus" down --dir "$dir" >/dev/null
    echo "$1" >>"$dir/w1/worker.yaml"
    start_cluster --masters 1 --workers 1 --sites 1 >/dev/null
}
