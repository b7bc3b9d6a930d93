# shellcheck shell=bash disable=SC2154
# What the tests of builds on other systems share. Source it in place of lib.sh. tests/run prepares the systems.
if [ "$(id -u)" != 0 ] || ! command -v debootstrap >/dev/null; then
    echo "skipped: needs root, and cmake/packages machines"
    exit 77
fi
# shellcheck source=tests/topologies/lib.sh
. "$(dirname "${BASH_SOURCE[0]}")/../lib.sh"

# builds_and_runs SYSTEM CMAKE_OPTION...: builds in that system of tests/system, and runs a job there. GCC and CMake
# are those that cmake/toolchain installs.
builds_and_runs() {
    local system toolchain
    system=$("$root/tests/system" "$1") || { echo "skipped: cannot install the packages of $1"; exit 77; }
    toolchain=$("$root/cmake/toolchain" --fetch) || { echo "skipped: cannot install GCC and CMake"; exit 77; }
    cat >"$work/inside.sh" <<'END'
export HOME=/tmp
unset NEXUS_DIR XDG_CACHE_HOME
cd /tmp
cmake -S /mnt -B build "$@"
cmake --build build --parallel "$(nproc)"
echo '{name: hello, command: [echo, hello]}' >job.yaml
build/nexus up --detach --port 0 --masters 1 --workers 1
build/nexus job submit job.yaml --env A=B --wait
build/nexus down
END
    # shellcheck disable=SC2016
    unshare --mount --pid --fork --kill-child bash -euc '
        cd "$1"
        mount --bind "$2" mnt
        mount --rbind /dev dev
        mount -t proc proc proc
        mount -t tmpfs tmpfs tmp
        mkdir -p ".$3" && mount --bind "$3" ".$3"
        chroot . env PATH="$3/bin:/usr/bin:/bin" sh -es -- "${@:4}"' \
        - "$system" "$root" "${toolchain%/bin}" "${@:2}" <"$work/inside.sh" >"$work/log" 2>&1 ||
        fail "$(grep -vE '(Building|Linking) C' "$work/log" | tail -40)"
    expect 0 succeeded cat "$work/log"
}
