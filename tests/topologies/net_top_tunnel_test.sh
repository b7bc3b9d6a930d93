#!/usr/bin/env bash
# Two homes train through a master with little tunnel.bandwidth. nexus job top names that limit.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/internet.sh"

add_public server 1
add_router east 11 192.168.1
add_private east w1 192.168.1.10
add_router west 12 192.168.2
add_private west w2 192.168.2.10
start_master server 198.51.100.1 7443 "tunnel: {bandwidth: 400KiB}"
start_worker w1 east
start_worker w2 west
await_workers w1 w2
start_training 2
advances 60
until_true 60 "the limit" expect 0 '^The tunnel.bandwidth of master m1 \(400 KiB/s .*Add a worker' admin job top "$job"
until_true 60 "the figures of a path" \
    expect 0 "^w[12] +w[12] +via_master +m1 +[0-9.]+ m?s +[0-9.]+ (Ki)?B/s +[1-9]" admin worker paths
until_true 60 "the failed way" expect 0 "w[12] to w[12]: .*192\.168\.[12]\.10" admin worker paths w1
until_true 60 "the use of a rank behind NAT" expect 0 '^ +[01] +w2 +[0-9.]+ +[0-9.]+ +[0-9.]+ .iB' admin job top "$job"
