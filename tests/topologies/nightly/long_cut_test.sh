#!/usr/bin/env bash
# A site is cut off for ten minutes, and a spare worker is free. The job says why it waits, and then the same
# processes continue.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/../internet.sh"

add_public server 1
add_public w1 11
add_public spare 14
add_router home 12 192.168.1
add_private home w2 192.168.1.10
add_private home w3 192.168.1.11
start_master server 198.51.100.1
start_worker w1 cloud
start_worker w2 home
start_worker w3 home
await_workers w1 w2 w3
start_training 3 50000 "restart: {attempts: 0}"
advances 60
start_worker spare cloud --cpu 2
await_workers spare

cut_off home
sleep 600
expect 0 "recovering \(WorkerUnreachable: the masters cannot reach worker w[23] \(site home\) and 1 more" \
    admin job show "$job"
expect 0 "no answer from w[23], w[23]" admin worker paths
mend home
mended=$SECONDS
advances 30
echo "five steps $((SECONDS - mended)) s after the cut"
until_true 60 "the job runs" expect 0 "^Phase +running" admin job show "$job"
expect_same_processes
[ "$(admin events | grep -c recovering)" = 1 ] || fail "more than one stall: $(admin events)"
for rank in 0 1 2; do
    nexus_as="admin" until_logged 30 "this rank waits.*(NoMaster|NoPath|WorkerUnreachable)" "$job" --rank $rank
done
admin events
admin job logs "$job"
