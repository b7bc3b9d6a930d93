#!/usr/bin/env bash
# Ranks run in an image from a registry, on a worker without root. The image has a few programs of this machine.
# shellcheck disable=SC1091,SC2154,SC2016
. "$(dirname "$0")/../setup_lib.sh"
. "$root/tests/topologies/registry.sh"
. "$root/tests/topologies/lent_machine.sh"

stdlib=$(/usr/bin/python3 -IS -c 'import os; print(os.path.dirname(os.__file__))')
programs=(/bin/{sh,bash,cat,touch,sleep,whoami} /usr/bin/python3)
mkdir -p "$work"/base/etc "$work/top"
# shellcheck disable=SC2046 # a list of files
tar -chP --exclude test --exclude 'config-3*' --hard-dereference --transform 's,^/,,' "${programs[@]}" "$stdlib" /usr/share/python-wheels \
    $(ldd "${programs[@]}" "$stdlib"/lib-dynload/{_ctypes,_ssl}.*.so | grep -oP '/\S+(?= \()' | sort -u) | tar -x -C "$work/base"
# The image has a folder where the machine has a link, a read-only folder, and a package from `pip install --user`.
packages=$work/base/root/.local/lib/${stdlib##*/}/site-packages
mkdir -p "$packages" "$work/base/mnt/data"
touch "$packages/of_root.py"
chmod 555 "$work/base/bin"
add_layer "$work/base" /
chmod 755 "$work/base/bin"
set_variable "GREETING=from the image"
umoci config --image "$image" --config.entrypoint /activate
publish() { echo "$1" >"$work/top/version" && add_layer "$work/top" / && push "${@:2}"; }
start_registry alice s3cret:x
private=$registry
start_registry
publish one team/base:v1 --dest-compress-format zstd
expect 0 zstd skopeo inspect --raw --tls-verify=false "docker://$registry/team/base:v1"
base=(--image "$registry/team/base:v1")

echo "== a job waits for a worker that can run images"
lend none --isolate --allow-unprotected
begin 'cat /version; echo $GREETING; whoami; no touch /new; no cat /etc/debian_version; no cat '"$home/letter; cat $home/data/set
       cat /mnt/data/set; no touch /mnt/data/set; python3 -c 'import nexus, of_root'" "${base[@]}" --ranks 2
until_true 60 "the reason" expect 0 "forbids user namespaces" "$nexus" job show "$id"
take_back
LENT_MOUNTS="mount -t tmpfs none /mnt; ln -s $home/data /mnt/data" lend namespaces --share /mnt/data
expect 0 succeeded timeout 300 "$nexus" job watch "$id"
expect 0 "from the image" "$nexus" job logs "$id" --rank 1
digest=$(skopeo inspect --tls-verify=false --format '{{.Digest}}' "docker://$registry/team/base:v1")
expect 0 "$digest" "$nexus" job show "$id"
expect 0 "ENTRYPOINT does not run: .*/activate" "$nexus" job logs "$id" --rank 1
asked=$(cat "$work"/registry-*.log | grep -c '"GET /v2/team/base/manifests/v1 ')
write_job true
expect 0 "" timeout 120 "$nexus" job submit job.yaml "${base[@]}" --array 0-2 --wait
[ "$(cat "$work"/registry-*.log | grep -c '"GET /v2/team/base/manifests/v1 ')" = $((asked + 1)) ] || fail "an array must ask once for its tag"
expect 0 755 stat -c %a "$home/.local/share/nexus/$name"/environments/*/image-*/rootfs/bin

echo "== requirements, a setup command, processes and GPUs"
wheel wheels helper 1
printf '%s\n' --no-index '--find-links wheels' helper >requirements.txt
job 0 'python3 -c "import ctypes, helper, nexus; ctypes.CDLL(\"libcuda.so.1\")"; cat /dev/nvidia1; no cat /dev/nvidia0
       echo "$LOCAL_RANK has $(cat made)"' "${base[@]}" --requirements requirements.txt --setup 'cat /version >made' --processes 2 --gpus 1
says "1 has one"
! grep pulling "$work/said" || fail "the image was in the cache"
rm requirements.txt

echo "== a missing workdir, and an empty name"
echo '{name: job, command: [sh], workdir: /no/folder, restart: {attempts: 0}}' >job.yaml
run 1 job.yaml "${base[@]}"
says "workdir /no/folder: No such file"
expect 64 "image: .*empty value" "$nexus" job submit job.yaml --image ""

echo "== the tag moves, and so does a rank"
begin 'echo "attempt $NEXUS_ATTEMPT has $(cat /version)"; exec python3 -c "import time; time.sleep(600)"' "${base[@]}"
await_log "$id" "attempt 0 has one"
until_true 60 "a session in the image" expect 0 "^one$" "$nexus" job exec "$id" cat /version
until_true 60 "its stack" expect 0 "<module>" "$nexus" job stack "$id"
publish two team/base:v1
take_back
lend namespaces --isolate
await_log "$id" "attempt [1-9] has one"
old=$id
job 0 'cat /version' "${base[@]}"
says '^two$'

echo "== the cache keeps only what is in use, if it is too small"
has_images() { [ "$(find "$home/.local/share/nexus/$name/environments" -maxdepth 2 -name 'image-*' | wc -l)" = "$1" ]; }
has_images 2
echo 'files: {environments: 1MiB}' >>"$home/.local/share/nexus/$name/worker.yaml"
"$nexus" worker restart "$name"
until_true 60 "one image to go" has_images 1

echo "== names and passwords"
echo true >true.sh
fails_at_once() {
    run 1 true.sh "${@:2}"
    says "cannot pull its image: .*$1"
    [ "$(grep -c "being set up.* job=$id " "$dir/$name/node.log")" = 1 ] || fail "it was tried again"
}
fails_at_once "manifest unknown" --image "$registry/team/base:v2"
fails_at_once "authentication required.*REGISTRY_LOGIN" --image "$private/team/base:v1"
echo alice:wrong | "$nexus" secret set REGISTRY_LOGIN
fails_at_once "authentication required" --image "$private/team/base:v1" --secret REGISTRY_LOGIN
echo alice:s3cret:x | "$nexus" secret set REGISTRY_LOGIN
job 0 'cat /version' --image "$private/team/base:v1" --secret REGISTRY_LOGIN
# Another user does not get it from the cache.
NEXUS_TOKEN=$("$nexus" token create bob --role submitter 2>/dev/null) fails_at_once "authentication required" --image "$private/team/base@$digest"

echo "== another processor"
umoci config --image "$image" --architecture s390x
push team/base:other
job 1 true --image "$registry/team/base:other"
says "it is for s390x, and this worker is"
until_true 60 "the other images to go" has_images 1
"$nexus" job stop "$old"
until_true 60 "the last image to go" has_images 0
