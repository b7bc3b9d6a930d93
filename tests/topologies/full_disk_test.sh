#!/usr/bin/env bash
# The disk of a master is nearly full. Files and output of jobs leave the rest to the Raft log, so the master
# continues, and jobs use the other masters.
if [ "${DISK_INSIDE:-}" != yes ]; then
    unshare -Urm true 2>/dev/null || { echo "skipped: this kernel has no user namespaces"; exit 77; }
    DISK_INSIDE=yes exec unshare -Urm "$0" "$@"
fi
. "$(dirname "$0")/lib.sh"
start_cluster --masters 3 --workers 1 >/dev/null
"$nexus" down >/dev/null
finish_disk() {
    "$nexus" down >/dev/null 2>&1
    [ $status = 0 ] || tail -25 "$dir/m1/node.log"
    umount "$dir/m1"
}
at_exit finish_disk
mv "$dir/m1" "$work/m1"
mkdir "$dir/m1"
mount -t tmpfs -o size=300m,mode=700 tmpfs "$dir/m1" || { echo "skipped: no tmpfs"; exit 77; }
cp -a "$work/m1/." "$dir/m1"
start_cluster --masters 3 --workers 1 >/dev/null
free() { df --output=avail -k "$dir/m1" | tail -1; }
fallocate -l $(($(free) - 25000))k "$dir/m1/other-data"
before=$(pid_of m1)

cd "$work"
head -c 30000000 /dev/urandom >data
echo 'head -c 700000 data | od -An -tx1; cp data result' >run.sh
expect 0 "" "$nexus" job submit run.sh --files data --outputs result --wait
"$nexus" job fetch run-1 >/dev/null
cmp data run-1/rank-0/result || fail "the outputs are damaged"
until_true 60 "m2 has a copy of the output" test -d "$dir/m2/logs/run-1/0.0"
stored=$(find_live "$dir/m1/logs" "$dir/m1/chunks" -type f)
[ -z "$stored" ] || fail "m1 has stored files or output: $stored"
[ "$(free)" -gt 15000 ] || fail "only $(free) KiB are left to m1"
[ "$(pid_of m1)" = "$before" ] || fail "m1 has ended: $(grep error "$dir/m1/node.log")"
expect 0 "m1 +[a-z]+ +yes" "$nexus" status
