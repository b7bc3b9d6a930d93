#!/usr/bin/env bash
# A cluster of x86_64 and emulated aarch64: masters of each kind hand out the build of the other, and a training ends with the
# same bits as on x86_64 alone. The worker on ARM has pages of 64 KiB, as on a GH200.
# shellcheck source=tests/topologies/internet.sh
. "$(dirname "$0")/../internet.sh"
# shellcheck source=tests/topologies/nightly/aarch64.sh
. "$(dirname "$0")/aarch64.sh"
# shellcheck source=tests/topologies/printed.sh
. "$root/tests/topologies/printed.sh"
build_for_arm stepper kernel_bits

echo "== the files"
mkdir "$work"/{aarch64,x86_64,uname}
tar -xf "$portable"/nexus-*-aarch64.tar.gz -C "$work/aarch64" --strip-components=1
files=("$work"/aarch64/{nexus,libnexus.so.0,libnexus-cuda.so})
foreign=$(readelf --dynamic "${files[@]}" | grep -oP 'NEEDED.*\[\K.*' | grep -vE '^(lib(c|m|dl|rt|pthread)|ld-linux-aarch64)\.so') || true
[ -z "$foreign" ] || fail "a machine may lack these libraries: $foreign"
[ "$(readelf --segments --wide "${files[@]}" | awk '$1 == "LOAD" { print $NF }' | sort -u)" = 0x10000 ] ||
    fail "a file does not load with pages of 64 KiB"
/usr/bin/python3 -m zipfile --extract "$portable"/*-manylinux_2_28_aarch64.whl "$work/wheel"
cmp "$work"/{aarch64,wheel/nexus/lib}/libnexus-cuda.so
glibc_2_28=$("$(grep -oP '^CMAKE_C_COMPILER:\w+=\K.*' "$arm/CMakeCache.txt")" -print-sysroot)
expect 0 '^nexus [0-9]' env QEMU_LD_PREFIX="$glibc_2_28" "$work/aarch64/nexus" version

echo "== kernels, codecs and optimizers"
"$build/tests/kernel_bits" >"$work/bits-x86_64"
"$arm/tests/kernel_bits" | diff "$work/bits-x86_64" -

# The archive for x86_64 has the program of this build.
strip -o "$work/x86_64/nexus" "$nexus"
cp "$work"/aarch64/{pack.sh,checksum} "$work/x86_64"
sed s/aarch64/x86_64/ "$work/aarch64/platform" >"$work/x86_64/platform"
# The shell of a machine is not emulated, so it needs a double of this program.
# shellcheck disable=SC2016
printf '#!/bin/sh\n[ "$1" = -m ] || printf "Linux "\necho aarch64\n' >"$work/uname/uname"
chmod +x "$work/uname/uname"
cp "$build/tests/stepper" "$work/stepper-x86_64"
cp "$arm/tests/stepper" "$work/stepper-aarch64"

# QEMU has neither Landlock nor namespaces for a sandbox.
find_line() { on "$1" nexus worker token --uses 4 2>&1 | grep -o 'sh -c .*' | sed 's/ --isolate / --allow-unprotected /'; }
# train CODEC WORKER WORKER: prints the hash of the result. A codec applies only between workers.
train() {
    local job
    cat >"$work/job.yaml" <<END
name: steps
command: [sh, -c, 'uname -m; exec $work/stepper-\$(uname -m) 20000 10 0']
env: {QEMU_LD_PREFIX: $QEMU_LD_PREFIX, QEMU_CPU: $QEMU_CPU, QEMU_PAGESIZE: "65536"}
gang: {min: 2}
resources: {cpu: 1}
constraints: {workers: [$2, $3]}
aggregation: {shards: 2, chunk_size: 16KiB, optimizer: adam, learning_rate: 0.01, codec: $1, exact: true}
END
    job=$(on server nexus job submit "$work/job.yaml")
    on server timeout 300 nexus job watch "$job" >"$work/watch" || fail "$(cat "$work/watch"; on server nexus job logs "$job")"
    until_true 60 "both hashes" expect 0 '^2$' eval "on server nexus job logs $job | grep -c 'hash '"
    [ "$(on server nexus job logs "$job" | grep -oE 'x86|aarch64' | sort -r | xargs)" = "${2#*-} ${3#*-}" ] ||
        fail "the ranks of $job have not run on $2 and $3"
    on server nexus job logs "$job" | grep -oE 'hash [0-9a-f]{16}' | sort -u
}

echo "== the line"
add_public server 1
add_public intel 2
add_public grace 3
new_cluster server 198.51.100.1
sh "$work/x86_64/pack.sh" "$(master_dir server)/portable"
cp "$portable"/nexus-*-aarch64.tar.gz "$(master_dir server)/portable"
line=$(find_line server)
for name in a b; do
    paste_on intel "$line --name $name-x86 --cpu 1"
    until_true 60 "a worker on x86_64" sees_worker server $name-x86
done
# The limit makes its shared memory smaller: QEMU needs seconds to map 64 GiB.
paste_on grace "prlimit --fsize=$((1 << 30)) env PATH=$work/uname:$PATH QEMU_PAGESIZE=65536 $line --name b-aarch64 --cpu 1"
until_true 120 "the worker on aarch64" sees_worker server b-aarch64
expect 0 qemu-aarch64 readlink "/proc/$!/exe"

echo "== trainings"
codecs=(none bfloat16 float16 int8 int4 top_k)
for codec in "${codecs[@]}"; do
    train "$codec" a-x86 b-x86 >"$work/hash-$codec"
    train "$codec" a-x86 b-aarch64 >"$work/hash"
    cmp "$work/hash" "$work/hash-$codec" || fail "$codec gives other bits with aarch64"
done
[ "$(sort -u "$work"/hash-* | wc -l)" = ${#codecs[@]} ] || fail "each codec must give one hash of its own: $(cat "$work"/hash-*)"

echo "== a master on aarch64"
add_public second 4
add_public pc 5
paste_on second "$work/aarch64/nexus master --new 198.51.100.4" # with larger pages, QEMU cannot map a file that grows
await_printed second "sh -c .*pinnedpubkey"
cmp "$portable"/nexus-*-aarch64.tar.gz "$(master_dir second)"/portable/nexus-*.tar.gz
line=$(find_line second)
expect 69 "no portable build for x86_64" on pc sh -c "$line"
sh "$work/x86_64/pack.sh" "$(master_dir second)/portable"
paste_on pc "$line --name pc --cpu 1"
until_true 60 "its worker on x86_64" sees_worker second pc
runs_job second 1
