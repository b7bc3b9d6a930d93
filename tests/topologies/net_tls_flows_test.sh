#!/usr/bin/env bash
# Large tensors take TLS flows on the port of the lane. Nobody can read them, and they keep their bits while flows break.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/internet.sh"
grep -qw aes /proc/cpuinfo || { echo "skipped: the processor has no AES"; exit 77; }

add_public server 1
start_master server 198.51.100.1
for n in 1 2; do
    add_public "w$n" "1$n"
    drop_new "w$n" input tcp dport != 7500
    start_worker "w$n" "lab$n"
done
await_workers w1 w2
cat >"$work/rank.py" <<'P'
import array, contextlib, ctypes, itertools, mmap, os, sys, time
import nexus

def make(first, factor=1):
    return array.array("f", [first + factor * (i // 64) for i in range(64 * 61)]) * 1000

scratch = mmap.mmap(-1, 16 << 20)
def protect(access):
    assert not ctypes.CDLL(None).mprotect(ctypes.byref(ctypes.c_char.from_buffer(scratch)), len(scratch), access)

def abort_call(step):
    """Afterwards a thread that touches the tensor ends the process."""
    protect(mmap.PROT_READ | mmap.PROT_WRITE)
    with contextlib.suppress(nexus.Error), nexus.Communicator(name=str(step)) as doomed:
        call = doomed.all_reduce(memoryview(scratch).cast("f"), async_op=True)
        time.sleep(step % 8 * 0.003)
        doomed.abort()
        call.wait()
    protect(0)

group, pair = nexus.join(), nexus.Communicator([0, 1])
for step in itertools.count(1):
    through_aggregators, direct = make(step + 2 * group.rank), make(step + group.rank)
    group.all_reduce(through_aggregators, step=step)
    pair.all_reduce(direct, "sum")
    assert bytes(through_aggregators) == bytes(make(step + 1)) and bytes(direct) == bytes(make(2 * step + 1, 2)), step
    lent = make(step + group.rank)
    pair.broadcast(lent, 0)
    if group.rank == 0:  # its last pieces are still on their way
        memoryview(lent)[-10**6:] = memoryview(direct)[-10**6:]
    assert group.rank == 0 or bytes(lent) == bytes(make(step)), step
    abort_call(step)
    with open(f"{sys.argv[1]}/{group.rank}", "a") as out:
        print(step, os.getpid(), file=out)
    time.sleep(0.1)
P
: >"$work/steps/0"
echo "{name: large, command: [/usr/bin/python3, $work/rank.py, $work/steps], gang: {min: 2}, restart: {attempts: 0, replace_lost: false},
       aggregation: {shards: 2, codec: none}}" >"$work/job.yaml"
job=$(admin job submit "$work/job.yaml")
megabytes() { admin api read-worker-metrics w1 | awk -v name="nexus_link_$1_bytes_total" 'index($1, name) == 1 { sum += $2 } END { print int(sum / 1e6) }'; }
exceeds() { [ "$(megabytes "$1")" -gt "$2" ]; }
await_tls() { until_true 120 "tensors in TLS" exceeds tls $(($(megabytes tls) + 30)); }
await_tls
until_true 30 "TLS in the paths" expect 0 "^w1 +w2 +direct .* \([0-9]+ TLS\)" admin worker paths

at w1 timeout 120 /usr/bin/python3 -IS - <<'P' || fail "the link has plain tensors, or no records of TLS"
import re, socket
plain = re.compile(rb"(?!\0{4})(.{4})\1{31}", re.DOTALL)
with socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(3)) as wire:
    wire.bind(("wan", 3))
    records = 0
    while records < 100:
        packet = wire.recv(1 << 17)
        assert not plain.search(packet)
        records += packet.count(b"\x17\x03\x03\x40\x11")
P

echo "== a firewall resets flows in the middle of a tensor"
firewall() { at w1 nft "add table inet tls; add chain inet tls in { type filter hook input priority 0; }; flush chain inet tls in; $*"; }
is_record='meta l4proto tcp @th,256,40 0x1703034011' # after a header with timestamps
firewall "add rule inet tls in $is_record counter reject with tcp reset"
until_true 60 "a reset" expect 0 "packets [1-9]" at w1 nft list table inet tls
advances 120
firewall
await_tls

echo "== a drill stops the steps, and loses nothing"
expect 0 "still cutting" admin drill cut lab1 --for 8s --detach
expect 0 "$job +running +([5-9]s|[0-9]{2}s|[0-9]m[0-9]+s) +2 +0" admin drill show --wait
advances 120
await_tls

echo "== a new key"
admin worker rotate w1
advances 120
await_tls
expect_same_processes
admin job stop "$job"

echo "== a job cannot undo the switch of its worker"
add_public w3 13
NEXUS_TLS_FLOWS=Off start_worker w3 lab3
echo "{name: switch, sites: [lab3], env: {NEXUS_TLS_FLOWS: '1'}, command: [sh, -c, 'env | grep -x NEXUS_TLS_FLOWS=0'],
       restart: {attempts: 0}}" >"$work/job.yaml"
await_workers w3
expect 0 succeeded admin job submit "$work/job.yaml" --wait
