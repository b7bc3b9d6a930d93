#!/usr/bin/env bash
# Workers with relays, ranks and aggregators fail one after the other, in two sites. Each update of the parameters stays
# the exact sum of all ranks (adder.c).
. "$(dirname "$0")/lib.sh"
start_cluster --masters 1 --workers 4 --sites 2 >/dev/null

# There are many chunks, so a worker fails while a step is half complete.
cat >"$work/job.yaml" <<YAML
name: adder
command: [$build/tests/adder, "300000", $work/end]
gang: {min: 8}
placement: spread
resources: {cpu: 0.05}
restart: {attempts: 0}
aggregation: {shards: 2, chunk_size: 64KiB, codec: none, learning_rate: 1, momentum: 0}
YAML
is() { [ "$(phase "$job")" = "$1" ]; }
version() { "$nexus" job metrics "$job" --name version --json | field value | cut -d. -f1; }
kill_worker() { kill -9 "$(pid_of "$1")"; }
reached() { [ "$(version)" -ge "$1" ]; }

job=$("$nexus" job submit "$work/job.yaml")
until_true 60 "the first steps" reached 10
for worker in w1 w2 w3 w4 w1; do
    before=$(version)
    until_true 30 "a process of $worker" kill_worker $worker # nexus up restarts it after a pause
    until_true 40 "steps after the end of $worker" reached $((before + 20))
    is running || fail "the job has ended: $("$nexus" job logs "$job")"
done
touch "$work/end"
until_succeeded 30 "$job"
