#!/usr/bin/env bash
# A home passes only packets that are smaller than small segments. Tunnels open again and again, but carry no tensor.
# The job says so, and goes on when the network is repaired.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/../internet.sh"
. "$(dirname "$0")/../narrow.sh"
. "$(dirname "$0")/../tunnels.sh"

add_public server 1
add_two_homes
single_packets server wan
single_packets w1 eth
single_packets w2 eth
start_master server 198.51.100.1
start_worker w1 home1
start_worker w2 home2
await_workers w1 w2
start_training 2 300000 # several chunks: a single one might stay on w1
advances 60

# The reports of w2 cannot pass either, until it takes even smaller segments. So w1 must notice the fault, and its rank must not just wait for the other one.
gate=$work/gate-$(sed -n 's/.*"task is running".* pid=//p' "$dir/w1/node.log")
mkfifo "$gate"
# shellcheck disable=SC2094 # the pipe is gone before the rank continues
{ sleep 4; narrow home2 1100; rm "$gate"; } >"$gate"
narrowed=$SECONDS
until_true 120 "the reason" expect 0 "recovering \(NoPath" admin job show "$job"
echo "a reason after $((SECONDS - narrowed)) s"
until_true 30 "the cause" expect 0 "connections open, but carry no data" admin worker paths
reports_pass() { # it has sent more than one small segment would carry
    at w2 ss -Htin state established dst 198.51.100.1 | grep -E 'mss:5[0-3][0-9] .*bytes_acked:([2-9][0-9]{3}|[0-9]{5})'
}
until_true 90 "the reports of w2" reports_pass
await_workers w2
nft delete table inet narrow
advances 30
until_true 30 "the job runs" expect 0 "^Phase +running" admin job show "$job"
expect_same_processes
