#!/usr/bin/env bash
# A firewall lets nobody in to w2. It dials back when w1 calls, so no tensor passes the master.
# shellcheck disable=SC1091
. "$(dirname "$0")/internet.sh"
. "$(dirname "$0")/tunnels.sh"

add_public server 1
add_public w1 11
add_public w2 12
start_master server 198.51.100.1
start_worker w1 east
start_worker w2 west
await_workers w1 w2
start_training 2 150000
advances 60
lane=$(via_of w1 w2 direct)

# The firewall closes only now. Else w2 might get no aggregator, and nobody would call it.
drop_new w2 input
at w2 nft "add rule inet firewall input iifname wan tcp dport ${lane##*:} reject with tcp reset"
await_path w1 w2 dialled_back 198.51.100.12
await_path w2 w1 direct 198.51.100.11
advances 30
before=$(bytes_to server)
advances 30
bytes=$(($(bytes_to server) - before))
[ $bytes -lt 600000 ] || fail "the master has received $bytes bytes in five steps, more than a whole tensor"
expect_same_processes
