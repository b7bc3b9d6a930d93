#!/usr/bin/env bash
# Runs a replica of two processes, enters a running job, and purges an ended one, on a cluster with one worker.
set -euo pipefail
client() { /usr/bin/python3 -c "import nexus; client = nexus.Client(); print($1)"; }

job=$(nexus job submit "$(dirname "$0")/explicit.py" --processes 2 --cpu 0.1 --env PYTHONDONTWRITEBYTECODE=1 --env "PATH=$PATH")
nexus job watch "$job" --timeout 300 >/dev/null || nexus job logs "$job"
nexus job logs "$job" | grep -o 'processes 2 steps.*'

echo 'echo here >mark; echo waits; exec sleep 600' >waiter.sh
waiter=$(nexus job submit waiter.sh --cpu 0.1)
for _ in $(seq 300); do [[ $(nexus job logs "$waiter") != *waits* ]] || break; sleep 0.2; done
nexus job exec "$waiter" -- cat mark </dev/null
nexus job stop "$waiter" >/dev/null

is_purged="client.get_job('$job').job.purged_ms > 0"
nexus job purge "$job" --dry-run >/dev/null
client "'after a dry run', $is_purged"
nexus job purge "$job" >/dev/null
nexus storage --json >/dev/null
client "'after the purge', $is_purged"
client "'accounts', *(user.name for user in client.get_accounting().users)"
