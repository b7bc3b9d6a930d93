#!/usr/bin/env bash
# The pools of docs/operate/recipes.md with Slurm and sshd, and --service with the systemd of a user without root.
# shellcheck source=tests/topologies/nightly/machines.sh
. "$(dirname "$0")/machines.sh"

has_no_workers() { on server nexus worker list 2>&1 | grep "no workers"; }
# runs_pool HEADING: a job with two ranks gets two machines, and these go afterwards.
runs_pool() {
    recipe "$1" | sed 's/^    max: .*/&\n    idle: 2s/; s/--ephemeral/& --cpu 1/; 1i interval: 1s' >"$work/pools.yaml"
    paste_on server "nexus autoscale $work/pools.yaml"
    local autoscaler=$!
    runs_job server 2
    until_true 60 "both machines go" expect 0 '^2$' grep -c "removed: the remove command has succeeded" "$dir/server/node.log"
    until_true 60 "the end of the workers" has_no_workers
    until_true 60 "the end of their directories" eval "! find $work/homes -name ephemeral | grep ."
    stop_process TERM $autoscaler
}
cd "$work" || exit

echo "== Slurm"
start_slurm server
runs_pool "A pool of Slurm jobs"

echo "== ssh"
mkdir -p /run/sshd "$work/ssh" "$work/homes/lab"
for key in host user; do ssh-keygen -q -t ed25519 -N '' -f "$work/ssh/$key"; done
printf '%s\n' "ListenAddress 127.0.0.1" "HostKey $work/ssh/host" "AuthorizedKeysFile $work/ssh/user.pub" "StrictModes no" \
    "AuthenticationMethods publickey" "PidFile none" "ForceCommand cd $work/homes/lab && HOME=\$PWD sh" >"$work/ssh/sshd_config"
start_at server sshd /usr/sbin/sshd -D -e -f "$work/ssh/sshd_config"
await_printed sshd listening
echo "127.0.0.1 $(cat "$work/ssh/host.pub")" >"$work/ssh/known"
printf '%s\n' "Host lab1 lab2" "HostName 127.0.0.1" "IdentityFile $work/ssh/user" "UserKnownHostsFile $work/ssh/known" >"$work/ssh/config"
mount --bind "$work/ssh/config" /etc/ssh/ssh_config
runs_pool "A pool of machines with ssh"

echo "== a service"
# This machine has not booted with systemd, and has no logind. The user's systemd is real, and gets a control group of its own.
mkdir -p /run/systemd/system /run/user/65534 "$work/a home" "$work/cgroups"
mount -t cgroup2 cgroup2 "$work/cgroups"
group=$work/cgroups/${work##*/}
mkdir "$group"
at_exit "kill -9 -1; sleep 1; find '$group' -depth -type d -delete; umount '$work/cgroups'"
mkdir -p "$work/a home/.config/systemd/user/service.d" "$dir/service"
printf '[Service]\nStandardOutput=append:%s\n' "$dir/service/node.log" >"$work/a home/.config/systemd/user/service.d/log.conf"
chown -R nobody "$dir/service" /run/user/65534 "$work/a home" "$group"
as_nobody=(setpriv --reuid=nobody --regid=nogroup --clear-groups env -i HOME="$work/a home" 'PATH=/odd "$ path:/usr/bin:/bin')
# shellcheck disable=SC2016
start_at server systemd sh -c 'echo $$ >"$0/cgroup.procs" && exec unshare --cgroup --mount sh -c \
    "umount --lazy /sys/fs/cgroup; mount -t cgroup2 cgroup2 /sys/fs/cgroup && exec \"\$@\"" - "$@"' "$group" \
    "${as_nobody[@]}" XDG_RUNTIME_DIR=/run/user/65534 /usr/lib/systemd/systemd --user --log-target=console
until_true 30 systemd test -S /run/user/65534/systemd/private
run() { at server "${as_nobody[@]}" XDG_RUNTIME_DIR=/run/user/65534 timeout 120 sh -c "$1"; }
expect 0 "runs as a service" run "$line --service --name pc --cpu 1"
until_true 60 "the worker" sees_worker server pc
expect 0 '^enabled$' run "systemctl --user is-enabled nexus-worker-pc"
expect 0 "nothing has changed" run "$line --service --name pc"
run "systemctl --user reload nexus-worker-pc"
lock="$work/a home/.local/share/nexus/pc/node.lock"
former=$(cat "$lock")
stop_process KILL "$former"
until_true 60 "the next process" eval "[ \"\$(cat '$lock')\" != $former ]"
echo '{name: path, command: [printenv, PATH]}' >job.yaml
on server timeout 60 nexus job submit job.yaml --wait
on server nexus job logs path-3 | grep -F '/odd "$ path:'
run "systemctl --user disable --now nexus-worker-pc"
printf '[Service]\nExecStart=\nExecStart=/bin/false\n' >"$work/a home/.config/systemd/user/service.d/broken.conf"
expect 69 "its service is turned off" run "$line --service --name pc"
expect 1 '^disabled$' run "systemctl --user is-enabled nexus-worker-pc"
