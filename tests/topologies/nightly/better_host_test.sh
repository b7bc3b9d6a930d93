#!/usr/bin/env bash
# Two homes train through the master. An open worker joins, and the training moves there within two minutes.
# Then that worker hangs, while its kernel still acknowledges everything.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/../internet.sh"
. "$(dirname "$0")/../tunnels.sh"

add_public server 1
add_public h1 21
add_two_homes
start_master server 198.51.100.1
start_worker w1 home1
start_worker w2 home2
await_workers w1 w2
start_training 2 50000 "sites: [home1, home2]"
advances 60
await_path w1 w2 via_master

start_worker h1 cloud
until_true 120 "w1 uses the open worker" has_path w1 w2 via_worker h1
until_true 120 "w2 uses the open worker" has_path w2 w1 via_worker h1
advances 30

kill -STOP "$(pid_of h1)"
advances 30
await_path w1 w2 via_master
expect_same_processes
