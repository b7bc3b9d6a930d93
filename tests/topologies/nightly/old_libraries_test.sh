#!/usr/bin/env bash
# Nexus builds from source with the libraries of Debian 11 and CMake 3.22, and runs a job. Ubuntu 22.04 has nothing older.
if [ "$(id -u)" != 0 ] || ! command -v debootstrap >/dev/null; then
    echo "skipped: needs root, and cmake/packages machines"
    exit 77
fi
# shellcheck source=tests/topologies/lib.sh
. "$(dirname "$0")/../lib.sh"

cat >"$work/inside.sh" <<'END'
export PATH=/opt/bin:/usr/bin:/bin HOME=/tmp
unset NEXUS_DIR XDG_CACHE_HOME
cd /tmp
cmake -S /mnt -B build -DNEXUS_WHEEL=ON -DCMAKE_BUILD_TYPE=Debug -DCMAKE_C_FLAGS_DEBUG=-Werror=implicit-function-declaration
cmake --build build --parallel "$(nproc)" -- --keep-going
echo '{name: hello, command: [echo, hello]}' >job.yaml
build/nexus up --detach --masters 1 --workers 1
build/nexus job submit job.yaml --env A=B --wait
build/nexus down
END
# shellcheck disable=SC2016
unshare --mount --pid --fork --kill-child bash -euc '
    cd "$1"
    mount --bind "$2" mnt
    mount --bind "$3" opt
    mount --rbind /dev dev
    mount -t proc proc proc
    mount -t tmpfs tmpfs tmp
    chroot . sh -e' - "$("$root/tests/debian11" libraries)" "$root" "$("$root/tests/conda" oldest-cmake)" \
    <"$work/inside.sh" >"$work/log" 2>&1 || fail "$(grep -v 'Building C' "$work/log" | tail -40)"
expect 0 succeeded cat "$work/log"
