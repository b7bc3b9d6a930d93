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
    golden raft_stories # they find their files by __FILE__, which the portable build shortens
    cgroup              # it needs a second user
    p2p_memory          # QEMU maps 64 GiB too slowly
    # These fail under QEMU, and the causes are not known yet.
    apply cut grpc_server link_budget link_flows memory memory_ring memory_usage process secret_value shared_memory twins
)

names=("${@:2}")
[ $# -gt 1 ] || mapfile -t names < <(find "$root/tests/unit" -name '*_test.c' -printf '%f\n' | sed 's/\.c$//' | sort |
    grep -vxFf <(printf '%s_test\n' "${left_out[@]}"))
build_for_arm nvml_double cuda_driver_double nccl_double "${names[@]}"
ctest --test-dir "$arm" --parallel $((6 * $(nproc))) --no-tests=error --output-on-failure -R "^unit\.($(IFS='|' && echo "${names[*]}"))\$"
