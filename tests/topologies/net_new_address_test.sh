#!/usr/bin/env bash
# A NAT router and then a public worker get another address. The same processes go on training.
# shellcheck disable=SC1091
. "$(dirname "$0")/internet.sh"

add_public server 1
add_public w1 11
add_router home 12 192.168.1
add_private home w2 192.168.1.10
start_master server 198.51.100.1
start_worker w1 cloud
start_worker w2 home
await_workers w1 w2
start_training 2
advances 60

set_address home 42
advances 60
set_address w1 41
advances 60
expect_same_processes
