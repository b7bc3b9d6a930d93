#!/usr/bin/env bash
# Two homes with equal private addresses train through a master with one open port. It sees no plain tensor.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/internet.sh"
. "$(dirname "$0")/tunnels.sh"

add_public server 1
drop_new server input tcp dport != 7443
add_two_homes
start_master server 198.51.100.1
start_worker w1 home1
start_worker w2 home2
await_workers w1 w2
start_training 2
advances 60
await_path w1 w2 via_master m1
await_path w2 w1 via_master m1
until_true 60 "the reasons" expect 0 "198.51.100.12:7500: .*via a worker: no other worker is open" admin worker paths w1
until_true 60 "the overview" expect 0 "^2 paths: 2 via_master. .*add a worker" admin worker paths
admin worker paths >"$work/paths"
! grep "no other worker is open" "$work/paths" || fail "the overview has the reasons of paths that work"
until_true 60 "the reason against dialling back" \
    expect 0 "dialled back: w2 reports: .*198.51.100.11:7501: connection timed out" admin worker paths w1
until_true 60 "the metric of flows" \
    expect 0 'nexus_path_flows\{.*peer="w2",kind="via_master"\} [1-9]' admin api read-worker-metrics w1

# A tensor of the training repeats one number. Five of them must pass the master, and show no such pattern.
at server timeout 60 /usr/bin/python3 - <<'P' || fail "the master sees plain tensors, or none"
import array, re, socket
plain = re.compile(rb"(?!\0{4})(.{4})\1{63}", re.DOTALL)
assert plain.search((array.array("f", [3]) * 64).tobytes())
with socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(0x800)) as wire:
    wire.bind(("wan", 0x800))
    seen = 0
    while seen < 5 * 200000:
        packet = wire.recv(1 << 17)
        assert not plain.search(packet)
        seen += len(packet)
P
expect_same_processes

tunnels() { at server curl -sk -H "Authorization: Bearer $admin_token" "$admin_url/metrics" | grep -E "^nexus_tunnels(\{.*\})? $1"; }
tunnels '[1-9]' >/dev/null || fail "the master counts no tunnel"
admin job stop "$job"
until_true 60 "the tunnels end with the job" tunnels 0
