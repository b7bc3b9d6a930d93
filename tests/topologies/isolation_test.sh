#!/usr/bin/env bash
# A job must not be able to read the nodes' keys, tokens and memory, although it works in the directory that
# has the cluster. Everything else must work. The same holds for a worker that runs as root, for one
# with an own user for tasks, and for one without privileges.
. "$(dirname "$0")/lib.sh"

# Tries to reach the nodes' files, and prints what it could reach.
cat >"$work/attack" <<'E'
#!/usr/bin/env bash
cd "$WORK"
while read -r file; do
    [ -r "$file" ] && echo "GOT $file"
done <secrets
touch cluster/new cluster/w1/new 2>/dev/null && echo "GOT the right to write there"
for pid in $(cat nodes); do
    for file in environ maps mem root/etc/passwd cwd/.; do
        { : <"/proc/$pid/$file"; } 2>/dev/null && echo "GOT $file of process $pid"
    done
    nsenter -t "$pid" -m true 2>/dev/null && echo "GOT the mounts of process $pid"
    [ -e signals ] && kill -0 "$pid" 2>/dev/null && echo "GOT the right to signal process $pid"
done
umount cluster 2>/dev/null && echo "GOT rid of what hides the cluster"
unshare -Urm sh -c 'umount cluster && cat cluster/root.key' 2>/dev/null && echo "GOT it in a namespace"

# These must still work.
echo "of rank $NEXUS_RANK" >"own.$NEXUS_RANK" && grep -q "of rank" "own.$NEXUS_RANK" || echo "LOST files of its own"
grep -q "rank: $NEXUS_RANK\|job_id" "$NEXUS_TASK_FILE" || echo "LOST its task file"
touch "$HERE/file" || echo "LOST its directory"
shared=$(mktemp -p /dev/shm) && rm "$shared" || echo "LOST shared memory"
grep -qx 1000 /proc/self/oom_score_adj || echo "LOST its place before the worker when memory runs out"
echo "through its own descriptor" >/dev/stderr || echo "LOST its output"
# Ranks on the same machine can read each other's memory.
echo $$ >"pid.$NEXUS_RANK.new" && mv "pid.$NEXUS_RANK.new" "pid.$NEXUS_RANK"
other=pid.$((1 - NEXUS_RANK))
for _ in $(seq 600); do [ -e "$other" ] && break || sleep .1; done
{ : <"/proc/$(cat "$other")/mem"; } || echo "LOST the other rank's memory"
# NCCL uses files in /dev/shm, and sockets in the abstract namespace that carry descriptors.
/usr/bin/python3 - <<P || echo "LOST what NCCL needs between ranks"
import array, os, socket, time
own, other = $NEXUS_RANK, 1 - $NEXUS_RANK
name = "${WORK##*/}-$NEXUS_JOB_ID-%d"
here = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
here.settimeout(60)
here.bind("\0" + name % own)
with open("/dev/shm/" + name % own, "w+") as file:
    file.write(str(own))
    file.flush()
    rights = (socket.SOL_SOCKET, socket.SCM_RIGHTS, array.array("i", [file.fileno()]))
    for _ in range(600):
        try:
            here.sendmsg([b"x"], [rights], 0, "\0" + name % other)
            break
        except ConnectionRefusedError:
            time.sleep(0.1)
    _, descriptors, _, _ = socket.recv_fds(here, 1, 1)
    assert os.pread(descriptors[0], 9, 0) == str(other).encode()
    with open("/dev/shm/" + name % other) as theirs:
        assert theirs.read() == str(other)
    here.sendto(b"y", "\0" + name % other)
    here.recv(1)
os.remove("/dev/shm/" + name % own)
P
touch "done.$NEXUS_RANK"
for _ in $(seq 600); do [ -e "done.$((1 - NEXUS_RANK))" ] && break || sleep .1; done
echo "tried everything as $(id -u)"
E
chmod +x "$work/attack"
chmod 777 "$work"

# attack NUMBER USER: runs the program as a job and checks its output.
attack() {
    local job=attack-$1 output
    if grep "tasks can read the files" "$dir/w1/node.log"; then
        echo "this system has no means to hide files: skipped"
        exit 77
    fi
    rm -f "$work"/own.* "$work"/pid.* "$work"/done.*
    find_live "$dir" -type f >"$work/secrets"
    [ "$(wc -l <"$work/secrets")" -gt 10 ] || fail "where are the cluster's files?"
    cat "$dir"/*/node.lock "$dir/supervisor.pid" >"$work/nodes"
    chmod a+r "$work/secrets" "$work/nodes"
    cat >"$work/job.yaml" <<J
name: attack
command: [bash, -c, 'HERE=\$PWD exec "\$WORK/attack"']
env: {WORK: "$work"}
gang: {min: 2}
resources: {cpu: 0.1}
restart: {attempts: 0}
J
    expect 0 "" "$nexus" job submit "$work/job.yaml" --wait
    for rank in 0 1; do
        output=$("$nexus" job logs "$job" --rank $rank)
        ! grep -E "GOT|LOST" <<<"$output" || fail "rank $rank of $job: $output"
        grep -q "tried everything as $2" <<<"$output" || fail "rank $rank of $job, expected user $2: $output"
        grep -q "through its own" <<<"$output" || fail "rank $rank of $job: output is missing: $output"
    done
}

# Linux can restrict signals since version 6.12.
printf '6.12\n%s\n' "$(uname -r)" | sort -VC && touch "$work/signals"

start_cluster --masters 1 --workers 1 --sites 1
attack 1 "$(id -u)"
[ "$(id -u)" = 0 ] || exit 0

grep -q "set tasks.user" "$dir/w1/node.log" || fail "no warning that tasks run as root"
# The cache of environments that root leaves must not hinder the next user.
set_up() { expect 0 succeeded "$nexus" job submit - --wait <<<"{name: setup, setup: 'id -un >user', command: [grep, $1, user]}"; }
set_up root
"$nexus" down >/dev/null
sed -i 's/^tasks:$/&\n  user: nobody/' "$dir/w1/worker.yaml"
: >"$dir/w1/node.log"
start_cluster --masters 1 --workers 1 --sites 1
attack 3 "$(id -u nobody)"
set_up nobody
! grep -q "tasks.user" "$dir/w1/node.log" || fail "a warning without a reason"

# A worker without privileges. The program's directory may not be readable for every user.
unprivileged=(setpriv --reuid=nobody --regid="$(id -g nobody)" --clear-groups --inh-caps=-all env HOME="$work")
"${unprivileged[@]}" "$nexus" version >/dev/null 2>&1 || exit 0
"${unprivileged[@]}" "$0" "$build" || [ $? = 77 ]
