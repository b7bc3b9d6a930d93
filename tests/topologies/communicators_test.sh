#!/usr/bin/env bash
# Four ranks on two workers use each function of nexus_comm.h, without an aggregator (comm_program.c).
. "$(dirname "$0")/lib.sh"
start_cluster --masters 1 --workers 2 --sites 2 >/dev/null

run() { # NAME SHARED_MEMORY COMMAND
    cat >"$work/job.yaml" <<YAML
name: $1
command: $3
env: {NEXUS_SHARED_MEMORY: "$2", NEXUS_TIMEOUT: "60"}
gang: {min: 4}
placement: spread
resources: {cpu: 0.05}
restart: {attempts: 0}
YAML
    "$nexus" job submit "$work/job.yaml" --wait >"$work/output" 2>&1 || fail "$1: $(cat "$work/output")"
}
run memory 1 "$build/tests/comm_program"
run sockets 0 "$build/tests/comm_program"
run early 1 "$build/tests/comm_program early"
