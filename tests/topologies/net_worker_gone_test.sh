#!/usr/bin/env bash
# One of two workers is gone, and there is no spare. NEXUS_TIMEOUT ends the call of the healthy rank, but that uses no
# attempt. The job waits, and trains again when a new worker joins.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/internet.sh"

add_public server 1
for number in 1 2 3; do add_public "w$number" "1$number"; done
start_master server 198.51.100.1
start_worker w1 cloud
start_worker w2 cloud
await_workers w1 w2
# A restarted rank must be able to begin at any step, so this one only reads parameters and updates them.
cat >"$work/train.py" <<'PYTHON'
import array, time, nexus
group = nexus.join()
weights, gradient = array.array("f", [0] * 100), array.array("f", [1] * 100)
group.parameters(weights)
while True:
    group.push_pull(gradient, weights)
    print("attempt", group.attempt, "has made a step", flush=True)
    time.sleep(0.2)
PYTHON
printf '%s\n' "name: training" "command: [/usr/bin/python3, $work/train.py]" "gang: {min: 2}" \
    "aggregation: {shards: 1}" "restart: {attempts: 0}" "env: {NEXUS_TIMEOUT: '10'}" >"$work/training.yaml"
job=$(admin job submit "$work/training.yaml")
nexus_as="admin" until_logged 60 "attempt 0 has made a step" "$job"

until_true 60 "the report of w1" expect 0 "^ +[01] +running +0 +0 +w1" admin job show "$job"
healthy=$(admin job show "$job" | awk '$2 == "running" && / w1 / { print $1 }')
cut_off w2
until_true 90 "the healthy rank starts again" expect 0 "^ +$healthy +running +1 +0 +w1" admin job show "$job"
expect 0 "recovering \(WorkerLost: worker w2" admin job show "$job"
expect 0 "^Lost +w2 \(1 of 2 workers\)" admin job show "$job"
expect 0 "which uses no attempt" admin events
nexus_as="admin" until_logged 60 "NEXUS_TIMEOUT has ended the wait.*WorkerLost" "$job" --rank "$healthy" --attempt 0

start_worker w3 cloud
nexus_as="admin" until_logged 60 "attempt 1 has made a step" "$job" --rank $((1 - healthy))
