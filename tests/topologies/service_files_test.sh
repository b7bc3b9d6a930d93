#!/usr/bin/env bash
# The files of --service keep the settings of the shell and the owner's own lines. A script stands for systemd, and an
# empty file for SELinux, which this machine lacks. nightly/net_portable_recipes_test.sh has a real systemd.
# shellcheck disable=SC1091,SC2154,SC2016
. "$(dirname "$0")/lib.sh"
unshare --user --map-root-user --mount mount -t tmpfs none /etc/systemd 2>/dev/null || { echo "skipped: needs user namespaces"; exit 77; }
start_cluster --masters 1 --workers 0 --sites 1
mkdir "$work/bin" "$work/units" "$work/pc"
printf '#!/bin/sh\n[ "$1" != restart ]\n' >"$work/bin/systemctl"
chmod +x "$work/bin/systemctl"
install_service() {
    expect 69 "its service is turned off" env PATH="$work/bin:$PATH" "$@" unshare --user --map-root-user --mount sh -ec '
        mount -t tmpfs none /run; mkdir -p /run/systemd/system; mount --bind "$0" /etc/systemd
        mount -t tmpfs none /sys/fs; mkdir /sys/fs/selinux; touch /sys/fs/selinux/enforce; exec "$@"' "$work/units" \
        "$nexus" worker --service --name pc --dir "$work/pc" --cpu 1
}
export NEXUS_DIR=$dir
printf '%s\n' 'PATH="/former"' 'OWN=1' >"$work/pc/service.env"
install_service NCCL_DEBUG=former
echo 'HF_HOME=/own' >>"$work/pc/service.env"
install_service HF_HOME=/shell HF_TOKEN=secret PIP_INDEX_URL='odd "$ `value'
! grep -E 'former|secret' "$work/pc/service.env" || fail "the file has too much"

command=$(sed -n 's/^ExecStart=//p' "$work/units/system/nexus-worker-pc.service")
[[ $command == /bin/sh* ]] || fail "systemd itself must not open the files: $command"
eval "exec env -i $command" >"$work/pc.log" 2>&1 &
worker=$!
at_exit "kill -KILL $worker"
until_true 60 "the worker" grep -q "ready for work" "$work/pc.log"
cd "$work" || exit
echo '{name: job, command: [printenv, HF_HOME, PIP_INDEX_URL]}' >job.yaml
id=$("$nexus" job submit job.yaml)
until_logged 60 '^odd "\$ `value$' "$id"
expect 0 '^/own$' "$nexus" job logs "$id"
grep -qx OWN=1 "$work/pc/service.env"
