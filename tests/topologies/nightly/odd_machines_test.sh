#!/usr/bin/env bash
# Lent machines that change their network, mount on demand, forbid namespaces or programs, lose a GPU, or have an old driver.
# shellcheck disable=SC1091,SC2154,SC2016,SC2119
. "$(dirname "$0")/../setup_lib.sh"
. "$root/tests/topologies/registry.sh"
. "$root/tests/topologies/lent_machine.sh"
landlock=$(/usr/bin/python3 -IS -c 'import ctypes; print(ctypes.CDLL(None).syscall(444, 0, 0, 1))')
[ "$landlock" -ge 3 ] || { echo "skipped: needs the Landlock of Linux 6.2"; exit 77; }
succeeds() { expect 0 succeeded timeout 120 "$nexus" job watch "$id"; }

mkdir -p "$work"/{etc,overlay,run/resolver}
ln -s /run/resolver/resolv.conf "$work/etc/resolv.conf"
resolver="mount --bind $work/run /run; mount -t overlay none -o lowerdir=/etc,upperdir=$work/etc,workdir=$work/overlay,userxattr /etc"
at_exit "chmod -R u+rwX $work/overlay"
set_server() { echo "nameserver $1" >"$work/run/new" && mv "$work/run/new" "$work/run/resolver/resolv.conf"; }
check_resolver() {
    begin 'cat /etc/resolv.conf; until grep -x "nameserver 127.0.0.3" /etc/resolv.conf; do sleep .1; done'
    await_log "$id" 127.0.0.22
    set_server 127.0.0.3
    succeeds
    set_server 127.0.0.22
}
set_server 127.0.0.22

# A project that is installed as editable, with the environment in its folder.
/usr/bin/python3 -m venv --without-pip "$home/thesis"
touch "$home/thesis"/{.env,lab.py}
echo "$home/thesis" >"$(echo "$home"/thesis/lib/*/site-packages)/lab.pth"
PATH=$home/thesis/bin:$PATH
check_python() { job 0 "python3 -c 'import lab'; no cat $home/thesis/.env"; }

echo "== a new name server, and an automounter"
# A test double: without root there is no autofs, so the worker reads a list of mounts that has one.
echo "map /mnt/data/net autofs rw 0 0" >"$work/mounts"
cc -shared -fPIC -o "$work/mounts.so" -x c - <<<"#include <stdio.h>
FILE *setmntent (const char *path, const char *mode) { return fopen (\"$work/mounts\", mode); }"
later=$(mount_later "$home/data/net")
LD_PRELOAD=$work/mounts.so ASAN_OPTIONS=verify_asan_link_order=0 \
    LENT_MOUNTS="$resolver; mount --bind $home /mnt; ${later//$home//mnt}" lend namespaces --isolate --share /mnt/data --share /mnt/results:rw
check_resolver
check_python
begin 'echo begun; until [ -e /mnt/data/net.done ]; do sleep .1; done; grep original /mnt/data/net/marker
       no ": >/mnt/data/net/marker"; no rm /mnt/data/net/marker
       touch /mnt/results/a /tmp/a ~/a /dev/shm/a; echo >/dev/null; mkdir b; ln job.sh b; python3 -c "import os; os.openpty()"'
await_log "$id" begun
touch "$home/data/net.go"
succeeds

echo "== a reason is the same for a file of the owner and for a missing one"
cp /bin/true "$home/there"
for name_of_file in there other; do
    echo "{name: job, command: [$home/$name_of_file], restart: {attempts: 0}}" >job.yaml
    run 1 job.yaml
    "$nexus" job show "$id" | sed -n "s/$name_of_file/NAME/g; s/$id/ID/g; s/^Phase//p" | cut -c 1-200 >"$work/$name_of_file.reason"
done
expect 0 "do not see $home/NAME" cat "$work/there.reason"
cmp "$work/there.reason" "$work/other.reason"
take_back

echo "== Ubuntu's AppArmor, with a file as the double of its setting"
mkdir -p "$work/kernel/random"
echo 1 >"$work/kernel/apparmor_restrict_unprivileged_userns"
cp /proc/sys/kernel/random/boot_id "$work/kernel/random"
LENT_MOUNTS="$resolver; mount --bind $work/kernel /proc/sys/kernel" lend landlock --isolate
expect 0 "Images.*AppArmor.*sudo cp .*/nexus-1000 /etc/apparmor.d" "$nexus" worker show "$name"
expect 0 "profile nexus-1000 \"$(realpath "$nexus")\"" cat "$home/.local/share/nexus/$name/nexus-1000"
check_resolver
check_python
job 1 'echo >/tmp/nexus-never-made.log'
says 'write to \$TMPDIR'
take_back

echo "== a directory that is mounted noexec, and a lost GPU"
LENT_MOUNTS="mount --bind -o noexec $home/.local $home/.local" lend namespaces
expect 0 "mounted noexec" cat "$dir/$name/node.log"
printf '#!/bin/sh\n' >script
chmod +x script
echo '{name: job, command: [./script], files: [script], restart: {attempts: 0}}' >job.yaml
run 1 job.yaml
says "mounted noexec"
job 0 'cat /dev/nvidia0 /dev/nvidia1 /dev/nvidia3' --gpus 1
echo ok ok lost >"$work/gpus.new"
mv "$work/gpus.new" "$work/gpus"
until_true 60 "the loss" expect 0 "GPU is lost" "$nexus" worker show "$name"
job 0 'cat /dev/nvidia0 /dev/nvidia1; no cat /dev/nvidia3' --gpus 2
take_back
echo ok ok ok >"$work/gpus"

echo "== an image with a newer driver, on a worker whose home is a link"
stdlib=$(/usr/bin/python3 -IS -c 'import os; print(os.path.dirname(os.__file__))')
programs=(/bin/{sh,cat,touch} /usr/bin/python3)
mkdir -p "$work"/base/{etc,usr/local/cuda/compat} "$work/driver"
# shellcheck disable=SC2046 # a list of files
tar -chP --exclude test --exclude 'config-3*' --hard-dereference --transform 's,^/,,' "${programs[@]}" "$stdlib" \
    $(ldd "${programs[@]}" "$stdlib"/lib-dynload/_ctypes.*.so | grep -oP '/\S+(?= \()' | sort -u) | tar -x -C "$work/base"
# put_driver FOLDER VERSION: a double whose cuInit fails, as on a GeForce, if REFUSES is set.
put_driver() {
    cc -shared -fPIC -o "$1/libcuda.so.$2.1" -x c - <<<"#include <stdlib.h>
int cuInit (unsigned flags) { return getenv (\"REFUSES\") ? 804 : 0; } int branch (void) { return $2; }"
    ln -s "libcuda.so.$2.1" "$1/libcuda.so.1"
}
put_driver "$work/base/usr/local/cuda/compat" 580
put_driver "$work/driver" 535
touch "$work/driver/libEGL_nvidia.so.0"
echo "NCCL_TOPO_FILE=$home/letter" >"$work/etc/nccl.conf"
add_layer "$work/base" /
start_registry
push base:1
mv "$home" "$home-2"
ln -s "$home-2" "$home"
LENT_MOUNTS=$resolver lent_libraries=$work/driver lend namespaces
ask="cat /.nexus/driver/libEGL_nvidia.so.0 /etc/nccl.conf $home/letter
     python3 -c 'import ctypes; print(\"branch\", ctypes.CDLL(\"libcuda.so.1\").branch())'"
job 0 "$ask" --image "$registry/base:1" --gpus 1 --processes 2
says "branch 580"
job 0 "$ask" --image "$registry/base:1" --gpus 1 --env REFUSES=1
says "branch 535"
job 1 'touch /new' --image "$registry/base:1"
says "an image and the system are read-only"
