#!/usr/bin/env bash
# What a job can reach of other users' jobs and of the machine's owner: with namespaces, with Landlock, and with neither.
# shellcheck disable=SC1091,SC2154,SC2016
. "$(dirname "$0")/setup_lib.sh"
. "$root/tests/topologies/lent_machine.sh"
bob=$("$nexus" token create bob --role submitter 2>/dev/null)
echo marker | NEXUS_TOKEN=$bob "$nexus" secret set MARKER
landlock=$(/usr/bin/python3 -IS -c 'import ctypes; print(ctypes.CDLL(None).syscall(444, 0, 0, 1))')
/usr/bin/python3 -m venv --without-pip "$home/env"
PATH=$home/env/bin:$PATH
isolate=(--isolate --share "$home/data" --share "$home/results:rw")

# Starts a job of another user, and checks what is true of every sandbox. Sets $neighbour and its $pid.
check_neighbour() {
    NEXUS_TOKEN=$bob begin 'echo x | tee notes /dev/shm/of-bob; echo "runs in $PWD"; exec sleep 600' --secret MARKER
    neighbour=$id
    await_log "$neighbour" "runs in"
    until_true 60 "its process in the worker's log" grep "task is running.* job=$neighbour " "$dir/$name/node.log"
    pid=$(sed -n "s/.*task is running.* job=$neighbour .*pid=//p" "$dir/$name/node.log")
    until_true 60 "its secret" grep -qzx MARKER=marker "/proc/$pid/environ"
    job 0 "no grep marker /proc/$pid/environ; no cat /proc/$pid/cwd/notes; no cat ../$neighbour.0/notes; no cat ../../node.key
           [ $landlock -lt 6 ] || no kill -0 $pid"
    check_session
}
# A debugger needs the memory of the rank.
check_session() {
    until_true 60 "a session" "$nexus" job exec "$neighbour" true
    expect 0 "^x marker$" "$nexus" job exec "$neighbour" -- sh -c \
        ": </proc/$(awk '/^NSpid/ { print $NF }' "/proc/$pid/status")/mem; echo \$(cat notes ../../node.key 2>/dev/null) \$MARKER"
    /usr/bin/python3 -IS "$root/tests/topologies/session_checks.py" "$nexus" "$neighbour" terminal
}
stop_neighbour() { "$nexus" job stop "$neighbour" && until_ended 60 "$neighbour" cancelled; }
has_no_homes() { ! compgen -G "$home/.local/share/nexus/$name/environments/*/home-*"; }

check_isolation() {
    check_neighbour
    job 0 "no cat $home/letter; no 'ls $home | grep letter'; no touch $home/data/new; no ': >$home/data/set'; no cat /dev/video0
           (echo x >>$home/.bashrc) 2>/dev/null || true
           no 'ls /dev/shm | grep of-bob'; no cat /dev/nvidiactl; no touch /usr/new
           cp $home/data/set $home/results/$name; touch ~/own ~/.cache/model; mktemp; mkdir a; ln job.sh a
           python3 -c 'import multiprocessing, nexus, sys; multiprocessing.Manager(); multiprocessing.Lock(); print(sys.prefix)'"
    says "^$home/env$"
    test ! -e "$home/.bashrc"
    until_true 60 "its temporary file to go" test ! -e "$(grep '^/tmp/.*tmp\.' "$work/said")"
    cmp "$home/data/set" "$home/results/$name"
    job 0 'no cat ~/own; cat ~/.cache/model'
    NEXUS_TOKEN=$bob job 0 'no cat ~/.cache/model; no "cat ~/../../*/user-cache/model"'

    # Each job of a set-up gets what that has put into its home.
    for _ in 1 2; do job 0 'grep words ~/corpus; echo >~/corpus' --setup 'echo words >~/corpus'; done
    says reusing

    job 1 "cat $home/letter"
    says "do not see $home/letter: if it exists, its owner can add it with --share"
    job 1 "touch $home/data/new"
    says "cannot write in $home/data: .*:rw"

    # GPU 0 is taken. The two ranks have the other ones, which CUDA counts from 0.
    begin 'cat /dev/nvidia1; echo has it; exec sleep 600' --gpus 1
    await_log "$id" "has it"
    local first=$id
    job 0 'cat /dev/nvidiactl /dev/nvidia0 /dev/nvidia3; no cat /dev/nvidia1; test $CUDA_VISIBLE_DEVICES = $NEXUS_RANK' --gpus 1 --ranks 2
    "$nexus" job stop "$first"
}

echo "== without --isolate, a job has the machine's home, but neither a later login nor other users' jobs"
lend namespaces
check_neighbour
begin "cat ~/letter /dev/shm/of-bob; until [ -e ~/go ]; do sleep .1; done; no cat ~/.config/nexus/login; echo unseen"
await_log "$id" private
mkdir -p "$home/.config/nexus"
touch "$home/.config/nexus/login" "$home/go"
await_log "$id" unseen
expect 0 "start the worker with --isolate" "$nexus" worker show "$name"
stop_neighbour
take_back

echo "== namespaces"
LENT_MOUNTS=$(mount_later "$home/data/disk") lend namespaces "${isolate[@]}" --limit-cpu
check_isolation
expect 0 "read +share +$home/data$" cat "$home/.local/share/nexus/$name/reach.txt"
begin "echo begun; until [ -e $home/data/disk.done ]; do sleep .1; done; no touch $home/data/disk/marker"
await_log "$id" begun
touch "$home/data/disk.go"
expect 0 succeeded timeout 120 "$nexus" job watch "$id"
job 0 'no "grep -s slee[p] /proc/*/cmdline"; unset OMP_NUM_THREADS; test $(nproc) = 1; python3 -c "import os; os.openpty()"' --cpu 1
job 1 'head -c 15M /dev/zero | tee /tmp/left >/dev/shm/left; sleep 600' --memory 20MiB
says OutOfMemory

echo "== a rank that starts after a restart of the worker shares processes and files with the older ones"
write_job 'if [ $NEXUS_RANK = 0 ]; then echo $$ >/dev/shm/pid; touch /tmp/a ~/b; echo first; until [ -e /tmp/end ]; do sleep .1; done
           elif [ $NEXUS_ATTEMPT = 0 ]; then until [ -e '"$home/data/go"' ]; do sleep .1; done; exit 1
           else grep job.sh /proc/$(cat /dev/shm/pid)/cmdline; cat /tmp/a ~/b >/tmp/end; fi'
sed -i 's/attempts: 0/attempts: 1, delay: 100ms/' job.yaml
id=$("$nexus" job submit job.yaml --ranks 2)
await_log "$id" first
"$nexus" worker restart "$name"
touch "$home/data/go"
expect 0 succeeded timeout 120 "$nexus" job watch "$id"
check_session
stop_neighbour
until_true 60 "the homes to go" has_no_homes
until_true 60 "no process to be left" expect 1 "" pgrep --parent "$worker"
take_back

if [ "$landlock" -ge 2 ]; then
    echo "== Landlock"
    lend landlock "${isolate[@]}"
    check_isolation
    expect 0 "user namespaces" "$nexus" worker show "$name"
    expect 0 "command lines of all processes" "$nexus" worker show "$name"
    stop_neighbour
    until_true 60 "the homes to go" has_no_homes
    take_back
fi

echo "== neither"
name=refused expect 77 "add --allow-unprotected" worker_with none --isolate
! grep "python3 on the PATH" "$dir/$name/node.log" || fail "a warning without a reason"
mkdir "$work/broken"
ln -s /bin/false "$work/broken/python3"
PATH=$work/broken:$PATH lend none --isolate --allow-unprotected
expect 0 "python3 on the PATH gives no answer.*$work/broken" cat "$dir/$name/node.log"
NEXUS_TOKEN=$bob begin 'echo runs; exec sleep 600'
neighbour=$id
await_log "$neighbour" runs
begin true
until_true 60 "the reason" expect 0 "one user at a time" "$nexus" job show "$id"
stop_neighbour
expect 0 succeeded timeout 120 "$nexus" job watch "$id"
