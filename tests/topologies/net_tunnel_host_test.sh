#!/usr/bin/env bash
# Two homes train through an open worker. It is killed, and the next host vanishes without a word.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/internet.sh"
. "$(dirname "$0")/tunnels.sh"

add_public server 1
add_public h1 21
add_public h2 22
add_two_homes
start_master server 198.51.100.1
start_worker h1 cloud
start_worker h2 cloud
start_worker w1 home1
start_worker w2 home2
await_workers h1 h2 w1 w2
start_training 2 50000 "sites: [home1, home2]"
advances 60
await_path w1 w2 via_worker
await_path w2 w1 via_worker

first=$(via_of w1 w2 via_worker)
second=$([ "$first" = h1 ] && echo h2 || echo h1)
kill -9 "$(pid_of "$first")"
await_path w1 w2 via_worker "$second"
await_path w2 w1 via_worker "$second"
advances 60

cut_off "$second"
advances 60
await_path w1 w2 via_master
expect_same_processes
