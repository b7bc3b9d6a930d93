#!/usr/bin/env bash
# Ranks with the library of the last release go on when their workers get new keys, and can start on such workers.
# OLD_BUILD names a build of that release; without it, the release is built from git.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/../internet.sh"
. "$(dirname "$0")/../new_keys.sh"
release=7317fe0
old=${OLD_BUILD:-}
if [ -z "$old" ]; then
    git -C "$root" cat-file -e "$release^{commit}" || { echo "skipped: git lacks $release, and OLD_BUILD is not set"; exit 77; }
    old=$work/old/build
    mkdir "$work/old"
    git -C "$root" archive $release | tar -x -C "$work/old"
    cmake -S "$work/old" -B "$old" -G Ninja -DCMAKE_BUILD_TYPE=Debug -DBUILD_TESTING=OFF >/dev/null
    cmake --build "$old" --target nexus_shared >/dev/null
fi
old=$(realpath "$old")
cc "$root/tests/topologies/steady_sums.c" -o "$work/old_sums" -I"$old/include" -L"$old" -lnexus -Wl,--disable-new-dtags,-rpath,"$old"

add_public server 1
start_master server 198.51.100.1
for n in 1 2 3; do
    add_public w$n 1$n
    start_worker w$n site$n
done
await_workers w1 w2 w3
start_sums "$work/old_sums" parameters
for _ in 1 2 3; do rotate --all; done
stop_sums

restart_worker w1
start_sums "$work/old_sums" parameters
rotate --all
stop_sums
