#!/usr/bin/env bash
# A worker joins over a link that loses large packets without an ICMP message.
# shellcheck disable=SC1091
. "$(dirname "$0")/internet.sh"

add_public server 1
add_public w1 11
ip -n server link set wan gso_max_segs 1
nft "add table inet narrow
    add chain inet narrow lost { type filter hook forward priority filter; }
    add rule inet narrow lost oifname to-w1 meta length > 1280 drop"
# With this name, the certificate and the list of masters need large packets.
name=$(printf '%056d.' 1 2 3)master.example
add_name "$name" 198.51.100.1
start_master server "$name"
start_worker w1 home
await_workers w1
