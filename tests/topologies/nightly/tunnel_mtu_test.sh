#!/usr/bin/env bash
# Two homes behind NAT train through the master. One of them begins to lose large packets. No tunnel stalls.
# shellcheck disable=SC1091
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
start_training 2
advances 60

tunnels() { at w2 ss -Htn state established 'dport = :7443' | awk '{ print $3 }' | sort; }
advances 30
before=$(tunnels)
[ -n "$before" ] || fail "w2 has no tunnel"
narrow home2
at w2 bash -c 'head -c 1400 /dev/zero >/dev/udp/198.51.100.1/9'
advances 30
advances 30
expect_lost_packets
expect_same_processes
[ "$(tunnels)" = "$before" ] || fail "a tunnel was replaced"
