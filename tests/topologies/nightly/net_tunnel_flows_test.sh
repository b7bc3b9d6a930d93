#!/usr/bin/env bash
# Between two homes, each link opens further flows, and each flow has a tunnel of its own through the master.
# The training goes on when one of them breaks.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/../internet.sh"
. "$(dirname "$0")/../tunnels.sh"

add_public server 1
drop_new server input tcp dport != 7443
add_two_homes
start_master server 198.51.100.1
start_worker w1 home1
start_worker w2 home2
await_workers w1 w2
start_training 2 200000
advances 60

# A worker and its rank have at most two first connections to the other worker.
flows_of() { has_path "$1" "$2" via_master m1 | awk '{ print $NF }'; }
has_flows() { [ "$(flows_of w1 w2)" -ge 4 ] && [ "$(flows_of w2 w1)" -ge 4 ]; }
until_true 60 "four flows in each direction" has_flows
# Prints what each connection from the homes has brought to the master, and its port.
received() {
    at server ss -HtniO state established sport 7443 | sed -nE 's/^([^ ]+ +){3}[^ ]+:([0-9]+)\s.*bytes_received:([0-9]+).*/\3 \2/p'
}
many_carry_tensors() { [ "$(received | awk '$1 > 200000' | wc -l)" -ge 12 ]; }
until_true 60 "six tunnels that have carried tensors in both directions" many_carry_tensors

# The tunnel of one flow breaks in the middle of the training. Others send what it held.
port=$(received | sort -n | awk 'END { print $2 }')
at server nft "add rule inet firewall input tcp sport $port reject with tcp reset"
advances 60
until_true 60 "the flows again" has_flows
expect_same_processes
