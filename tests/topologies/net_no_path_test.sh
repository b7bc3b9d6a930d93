#!/usr/bin/env bash
# Two workers reach only port 7400 of the master, and not each other. The job says who cannot reach whom. When the
# firewalls open, the same processes train.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/internet.sh"

add_public server 1
add_public w1 11
add_public w2 12
start_master server 198.51.100.1
start_worker w1 east --cpu 1.75
start_worker w2 west --cpu 1.75
await_workers w1 w2
expect 0 "No job runs" admin worker paths
for worker in w1 w2; do drop_new "$worker" output tcp dport != 7400; done

start_training 2
# Two jobs without aggregators: the ranks of one use a communicator, those of the other need nobody.
submit() { printf '%s\n' "name: $1" "command: $2" "gang: {min: $3}" "resources: {cpu: 0.25}" | admin job submit - --placement spread; }
talking=$(submit talking "[$build/tests/comm_program, early]" 4)
silent=$(submit alone "[sleep, '1000']" 2)
cause='NoPath: w[12] cannot reach w[12] at 198\.51\.100\.1[12]:7500: .*timed out.*Allow connections from w[12]'
until_true 90 "the reason" expect 0 "recovering \($cause" admin job show "$job"
until_true 60 "the reason without aggregators" expect 0 "recovering \($cause" admin job show "$talking"
expect 0 "^Phase +running" admin job show "$silent"
expect 0 "recovering.*$cause" admin events
expect 0 "waits for the network" admin job top "$job"
until_true 60 "the missing path" expect 0 "^w[12] +w[12] +none" admin worker paths
until_true 60 "its reason" expect 0 "w[12] to w[12], no path for .*:7500: .*timed out" admin worker paths w2
expect 66 'there is no worker "w3"' admin worker paths w3
nexus_as="admin" until_logged 30 "this rank waits.*NoPath" "$job"

for worker in w1 w2; do open_firewall "$worker"; done
advances 60
nexus_as="admin" until_event 60 "running .*no longer waits"
until_true 60 "a path" expect 0 "^w[12] +w[12] +(direct|dialled_back) " admin worker paths --job "$job"
nexus_as="admin" until_succeeded 60 "$talking"
[ "$(admin events | grep -c recovering)" = 2 ] || fail "more than one stall of a job: $(admin events)"
expect_same_processes
