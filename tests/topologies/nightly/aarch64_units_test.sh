#!/usr/bin/env bash
# Most unit tests pass on an emulated aarch64, with the objects of the portable build. Further arguments name single tests.
if [ "${EMULATOR_INSIDE:-}" != yes ]; then
    unshare --map-root-user true || { echo "skipped: needs user namespaces"; exit 77; }
    EMULATOR_INSIDE=yes exec unshare --map-root-user --net --mount-proc --pid --fork --kill-child bash "$0" "$@"
fi
# shellcheck source=tests/topologies/lib.sh
. "$(dirname "$0")/../lib.sh"
# shellcheck source=tests/topologies/nightly/aarch64.sh
. "$(dirname "$0")/aarch64.sh"
ip link set lo up
unset NEXUS_DIR NO_COLOR

left_out=(
    cgroup                   # it needs a second user
    grpc_server              # its client needs HTTP/2, which the portable build's curl lacks
    confinement              # QEMU has no openat2
    downloads                # QEMU has no NETLINK_SOCK_DIAG
    cut                      # QEMU has no IP_MINTTL
    link_budget link_flows   # QEMU returns only 4 bytes of TCP_INFO
    memory                   # QEMU ignores RLIMIT_AS
    memory_ring              # QEMU ignores MADV_REMOVE
    memory_usage process     # QEMU refuses PR_SET_CHILD_SUBREAPER
    p2p_memory shared_memory # QEMU needs seconds to map 64 GiB, and they time out
)

names=("${@:2}")
[ $# -gt 1 ] || mapfile -t names < <(find "$root/tests/unit" -name '*_test.c' -printf '%f\n' | sed 's/\.c$//' | sort |
    grep -vxFf <(printf '%s_test\n' "${left_out[@]}"))
build_for_arm nvml_double cuda_driver_double nccl_double "${names[@]}"
ctest --test-dir "$arm" --parallel $((6 * $(nproc))) --no-tests=error --output-on-failure -R "^unit\.($(IFS='|' && echo "${names[*]}"))\$"
