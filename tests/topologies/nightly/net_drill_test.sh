#!/usr/bin/env bash
# Two homes train through a tunnel. A drill cuts off the site of its host, and then one of the homes.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/../internet.sh"
. "$(dirname "$0")/../tunnels.sh"

add_public server 1
add_public h1 21
add_two_homes
start_master server 198.51.100.1
start_worker h1 relay
start_worker w1 home1
start_worker w2 home2
await_workers h1 w1 w2
start_training 2 50000 "sites: [home1, home2]" "placement: spread" "restart: {replace_lost: false}"
advances 60
await_path w1 w2 via_worker h1
await_path w2 w1 via_worker h1

# Neither end is in the site, so only the host can cut this tunnel. The homes find the master instead.
expect 0 "still cutting" admin drill cut relay --for 40s --detach
await_path w1 w2 via_master
advances 30
expect 0 "cutting" admin drill list
expect 0 "$job +running +[0-9]+s +2 +0" admin drill show --wait

# No step passes a cut, although the connections time out and are dialled again.
expect 0 "still cutting" admin drill cut home1 --for 40s --detach
is_lost() { admin worker list | grep -E "^w1 .*(lost|unreachable)"; }
until_true 30 "a silent worker" is_lost
before=$(steps)
has_moved() { [ "$(steps)" != "$before" ]; }
until_true 100 "the next step" has_moved
expect 0 "" grep "the cut of the drill has ended.*home1" "$dir/w1/node.log"
expect 0 "$job +running +(3[5-9]s|[45].s|1m..s) +2 +0" admin drill show --wait
advances 30
expect_same_processes
