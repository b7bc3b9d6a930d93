#!/usr/bin/env bash
# Changes to the audit are detected, on one master and on all of them. A restored backup is no change.
. "$(dirname "$0")/lib.sh"
start_cluster --masters 3 --workers 1 >/dev/null
restart() { "$nexus" up --dir "$dir" --detach >/dev/null; }
for i in 1 2 3 4 5; do "$nexus" kv put "key/$i" x >/dev/null; done
knows() { [ "$(sed -n 's/^size: //p' "$dir/w1/audit")" -ge "$1" ]; }
# verdict STATUS TEXT: a node that is slow, or is still starting, "does not answer" at first.
verdict() { until_true 60 "the verdict $2" expect "$1" "$2" "$nexus" audit verify; }

checkpoint=$("$nexus" audit verify | sed -n 's/.*Checkpoint: //p')
"$nexus" audit export "$work/audit.jsonl" >/dev/null
"$nexus" kv put later x >/dev/null
expect 0 "entries 1 to ${checkpoint%%:*} agree" "$nexus" audit verify --file "$work/audit.jsonl"
expect 0 "unchanged" "$nexus" audit verify --checkpoint "$checkpoint"
sed '4s/admin/alice/' "$work/audit.jsonl" >"$work/changed.jsonl"
expect 65 "entries were changed" "$nexus" audit verify --file "$work/changed.jsonl"
sed 4d "$work/audit.jsonl" >"$work/changed.jsonl"
expect 65 "entry 4 is missing" "$nexus" audit verify --file "$work/changed.jsonl"

# The rule in docs/internals/disk-format.md gives the same root.
python3 - "$work/audit.jsonl" "$checkpoint" <<'PYTHON'
import hashlib, json, sys
def hash(data): return hashlib.blake2b(data, digest_size=32).digest()
def root(leaves):
    if len(leaves) == 1: return leaves[0]
    half = 1 << (len(leaves) - 1).bit_length() - 1
    return hash(b"\1" + root(leaves[:half]) + root(leaves[half:]))
leaves = [hash(b"\0" + b"".join(str(v).encode() + b"\0" for v in json.loads(line).values())) for line in open(sys.argv[1])]
assert f"{len(leaves)}:{root(leaves).hex()}" == sys.argv[2], root(leaves).hex()
PYTHON

"$nexus" backup "$work/backup" >/dev/null
"$nexus" kv put lost x >/dev/null
size=$("$nexus" audit list --tail 1 --json | field number)
until_true 60 "the worker remembers the last entry" knows "$size"
verdict 0 "worker w1 +[0-9]+ +agrees"
after_backup=$("$nexus" audit verify | sed -n 's/.*Checkpoint: //p')

# An attacker changes a row on one master.
"$nexus" down --dir "$dir" >/dev/null
"$build/tests/rewriter" "$dir/m2" 4
restart
verdict 65 "master m2 +[0-9]+ +entry 4 was changed"

# On all masters, with all hashes: only the worker knows.
"$nexus" down --dir "$dir" >/dev/null
for m in m1 m2 m3; do "$build/tests/rewriter" "$dir/$m" 4 all; done
restart
until_true 60 "the worker has told the masters" sh -c "'$nexus' audit list --operation checkAudit --wide | grep -q 'w1 .*corrupt.*entries were changed or removed'"
verdict 65 "worker w1 .*entries were changed or removed"
expect 65 "checkpoint .*knows other entries" "$nexus" audit verify --checkpoint "$checkpoint"

# The masters lose their disks and are restored from the backup.
"$nexus" down --dir "$dir" >/dev/null
rm -rf "$dir"/m?/log "$dir"/m?/ledger
"$nexus" restore "$work/backup" --dir "$dir" >/dev/null
restart
# The worker still knows the entries that the backup lacks.
expect 0 "entries 1 to ${checkpoint%%:*} agree" "$nexus" audit verify --file "$work/audit.jsonl"
expect 0 "checkpoint .*agrees" "$nexus" audit verify --checkpoint "$checkpoint"
expect 65 "checkpoint .*knows other entries" "$nexus" audit verify --checkpoint "$after_backup"
expect 0 "restore .*the cluster continues from the backup" "$nexus" audit list --wide
until_true 60 "the worker begins again" sh -c "'$nexus' audit verify | grep -qE 'worker w1 .*agrees'"
until_true 60 "the worker has told the masters" sh -c "'$nexus' audit list --user w1 --wide | grep -qE 'restored from a backup; before that, this worker knew [0-9]+ entries'"
