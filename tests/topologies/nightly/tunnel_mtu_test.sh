#!/usr/bin/env bash
# Two homes behind NAT train through the master. One of them begins to lose large packets. No tunnel stalls.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/../internet.sh"
. "$(dirname "$0")/../narrow.sh"

add_public server 1
add_router east 11 192.168.1
add_router west 12 192.168.1
add_private east w1 192.168.1.10
add_private west w2 192.168.1.20
single_packets server wan
single_packets w1 eth
single_packets w2 eth
start_master server 198.51.100.1
start_worker w1 east
start_worker w2 west
await_workers w1 w2
start_training 2
advances 60

narrow west
at w2 bash -c 'head -c 1400 /dev/zero >/dev/udp/198.51.100.1/9'
advances 30
advances 30
expect_lost_packets
expect_same_processes
if grep -E 'a detour has ended|actor=lane msg="a connection has stalled' "$dir"/w[12]/node.log; then
    fail "a tunnel has stalled"
fi
