#!/usr/bin/env bash
# The printed line makes a minimal Debian 11 a worker: behind NAT, without root and without user namespaces. It trains in an
# elastic job beside a worker on this system, and one in a Slurm allocation that ends meanwhile.
# shellcheck source=tests/topologies/nightly/machines.sh
. "$(dirname "$0")/machines.sh"
torch=$("$root/tests/conda" torch)

echo "== the files"
[ "$(stat -c %s "$portable"/nexus-*-x86_64.tar.gz)" -lt 15000000 ] || fail "the archive has more than 15 MB"
foreign=$(objdump -p "$build"/{nexus,libnexus.so.0,libnexus-cuda.so} | awk '$1 == "NEEDED" { print $2 }' |
    grep -vE '^(lib(c|m|dl|rt|pthread)|ld-linux-x86-64)\.so') || true
foreign+=$(nm --dynamic --defined-only "$build/libnexus.so.0" | grep -viE ' nexus_') || true
[ -z "$foreign" ] || fail "these could clash with the libraries of Python: $foreign"
ls "$build"/licenses/{nexus,curl,gnutls28,zeromq3,cuda-runtime,LGPL-2.1} "$portable"/*-manylinux_2_28_x86_64.whl
cmp "$portable"/nexus-*-x86_64.tar.gz "$(master_dir server)"/portable/nexus-*.tar.gz
expect 0 '<script' at server curl -sk --compressed https://localhost:7443/

echo "== a PC with Debian 11"
add_router home 11 192.168.1
add_private home pc 192.168.1.10
old=$work/debian11 shared=$work/shared
mkdir -p "$old" "$work/layers"/{upper,work} "$shared/steps"
chmod 777 "$shared/steps"
mount -t overlay overlay -o "lowerdir=$("$root/tests/system" bare),upperdir=$work/layers/upper,workdir=$work/layers/work" "$old"
at_exit "umount --lazy '$old'"
mkdir -p "$old"/{opt/env,"$shared",home/alice}
mount --bind "$torch" "$old/opt/env"
mount --bind "$shared" "$old/$shared"
mount --rbind /dev "$old/dev"
mount -t proc proc "$old/proc"
echo 'alice:x:1000:1000::/home/alice:/bin/sh' >>"$old/etc/passwd"
chown 1000:1000 "$old/home/alice"
# Linux refuses user namespaces in a chroot.
as_alice=(chroot --userspec=1000:1000 "$old" env -i HOME=/home/alice PATH=/opt/env/bin:/usr/bin:/bin)
expect 1 "not permitted" "${as_alice[@]}" unshare --user true
began=$EPOCHREALTIME
start_at pc pc "${as_alice[@]}" sh -c "exec $line --name pc --cpu 1 --allow-unprotected --share $shared:rw"
until_true 60 "the PC" sees_worker server pc
echo "from the line to a worker that is alive: $(awk "BEGIN { print $EPOCHREALTIME - $began }") s"

echo "== the wheel there"
cp "$portable"/*_x86_64.whl "$shared"
"${as_alice[@]}" sh -c "python3 -m pip install -q --no-index --no-deps --target ~/wheel $shared/*.whl"
expect 0 '^nexus [0-9]' "${as_alice[@]}" /home/alice/wheel/bin/nexus version
expect 0 '^/home/alice/wheel/' "${as_alice[@]}" PYTHONPATH=/home/alice/wheel python3 -c \
    'import ssl, zmq, nexus._library as l; print(l.library._name)'

echo "== a worker on this system, and one in an allocation"
add_public cloud 2
paste_on cloud "env PATH=$torch/bin:$PATH $nexus worker ${worker_command#nexus worker} --name cloud --cpu 1 --share $shared:rw"
add_router campus 12 192.168.2
add_private campus node 192.168.2.10
start_slurm node
mkdir -p "$work/homes/node/scratch"
ln -s "$torch" "$work/homes/node/env"
recipe "A Slurm job array" | sed "s/1-8/1-1/; s/4:00:00/2/; s|--idle|--cpu 1 --share $shared:rw &|" >"$work/slurm.sh"
on node env TMPDIR="$work/homes/node/scratch" sbatch --output "$dir/slurmd/job.log" "$work/slurm.sh"
until_true 60 "the allocation" sees_worker server "$(hostname -s)-[0-9a-f]{8}"

cp "$root/tests/topologies/nightly/endless_training.py" "$work/train.py"
(cd "$work" && on server nexus job submit train.py --ranks 2:3 --cpu 1 -- "$shared")
own=glibc-$(getconf GNU_LIBC_VERSION | cut -d ' ' -f 2).user-0
count() { wc -l <"$shared/steps/$1"; }
has_steps() { [ "$(count "$1")" -ge "$2" ]; }
for place in glibc-2.31.user-1000.plain "$own".{plain,slurm}; do until_true 120 "steps on $place" has_steps "$place" 100; done

has_left() { [ -z "$(at node squeue --noheader)" ]; }
until_true 180 "the end of the allocation" has_left
expect 0 "JobState=COMPLETED" at node scontrol show job 1
expect 0 "has left the cluster" cat "$dir/slurmd/job.log"
expect 0 '^2$' eval "on server nexus worker list | grep -c ' active '"
[ "$(on server nexus worker list | wc -l)" = 3 ] || fail "the worker of the allocation is still listed"
expect 0 '^$' find "$work/homes/node/scratch" -mindepth 1 -maxdepth 1 ! -name 'torch*'

for place in glibc-2.31.user-1000.plain "$own.plain"; do
    until_true 120 "more steps on $place" has_steps "$place" $(($(count "$place") + 200))
    [ "$(sort -u "$shared/steps/$place" | wc -l)" = 1 ] || fail "the rank on $place was restarted"
done
touch "$shared/end"
on server timeout 120 nexus job watch train-1
# If rank 0 ran in the allocation, it has started again on another worker. So read the first attempt.
expect 0 "trains on $own.slurm" on server nexus job logs train-1 --attempt 0
