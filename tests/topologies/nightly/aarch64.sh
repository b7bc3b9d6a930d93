# shellcheck shell=bash disable=SC2154
# What the tests of the portable build for aarch64 share. Source it after lib.sh, in user and mount namespaces of the test's
# own. There, programs for aarch64 then run under QEMU. tests/run prepares what it needs.
portable=$root/build/portable
arm=$portable/aarch64
if ! command -v qemu-aarch64 >/dev/null || ! compgen -G "$portable/nexus-*-aarch64.tar.gz" >/dev/null; then
    echo "skipped: needs cmake/packages machines, and cmake/portable/build --for aarch64"
    exit 77
fi
! grep -q 4294967295 /proc/self/uid_map || fail "outside a user namespace, this would change the whole machine"
mkdir "$work/binfmt" "$work/sysroot"
mount -t binfmt_misc binfmt_misc "$work/binfmt" || { echo "skipped: needs Linux 6.7, for binfmt_misc in a namespace"; exit 77; }
at_exit "umount '$work/binfmt'"
elf='\x7fELF\x02\x01\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x02\x00\xb7\x00'
mask='\xff\xff\xff\xff\xff\xff\xff\x00\xff\xff\xff\xff\xff\xff\xff\xff\xfe\xff\xff\xff'
echo ":aarch64:M::$elf:$mask:$(command -v qemu-aarch64):OP" >"$work/binfmt/register"

# QEMU prefers each path that exists in this folder, so it has only the libraries.
ln -s /usr/aarch64-linux-gnu/lib "$work/sysroot"
export QEMU_LD_PREFIX=$work/sysroot QEMU_CPU=neoverse-n1 # the default computes signed pointers, which is slow

build_for_arm() {
    { flock "$arm" cmake -S "$root" -B "$arm" -DNEXUS_CMOCKA_ROOT="$("$root/tests/system" arm64)" &&
        flock "$arm" cmake --build "$arm" --target "$@"; } >"$work/build.log" 2>&1 || fail "$(tail -40 "$work/build.log")"
}
