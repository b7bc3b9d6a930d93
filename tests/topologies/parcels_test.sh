#!/usr/bin/env bash
# Parcels reach only the right join of the right process: ranks join several times, in two programs, and after all were
# restarted (parcels_program.c).
. "$(dirname "$0")/lib.sh"
start_cluster --masters 1 --workers 2 >/dev/null
program=$build/tests/parcels_program

cat >"$work/job.yaml" <<YAML
name: parcels
command: [sh, -c, "$program 10 crash && $program 20"]
env: {NEXUS_TIMEOUT: "60"}
launch: torchrun
gang: {min: 4}
placement: spread
resources: {cpu: 0.05}
restart: {attempts: 1}
YAML
"$nexus" job submit "$work/job.yaml" --wait >"$work/output" 2>&1 || fail "$(cat "$work/output")"
"$nexus" job logs parcels-1 >"$work/output"
[ "$(grep -c 'rank . has [12][012]$' "$work/output")" = 24 ] || fail "$(cat "$work/output")"
! grep -q 'before all data was delivered' "$work/output" || fail "$(cat "$work/output")"
