#!/usr/bin/env bash
# Workers replace their keys while ranks exchange tensors directly, behind NAT and through tunnels. Every sum stays exact.
# shellcheck disable=SC1091
. "$(dirname "$0")/internet.sh"
. "$(dirname "$0")/tunnels.sh"
. "$(dirname "$0")/new_keys.sh"

start_three_sites
start_sums "$build/tests/steady_sums" parameters
rotate --all
await_path w1 w3 direct

# w1 and its rank are cut off from the master, so only w3 can tell them its new key.
at home1 nft "add table inet lost
    add chain inet lost forward { type filter hook forward priority filter; }
    add rule inet lost forward ip saddr 198.51.100.1 drop"
rotate w3
at home1 nft "delete table inet lost"
stop_sums

restart_worker w3
start_sums "$build/tests/steady_sums" communicator
await_path w1 w2 'via_(worker|master)'
await_path w3 w1 dialled_back
rotate --all
await_path w1 w3 direct
stop_sums
