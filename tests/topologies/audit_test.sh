#!/usr/bin/env bash
# The audit has each change and each refusal, the same on all masters, and an export can be checked without Nexus.
. "$(dirname "$0")/lib.sh"
start_cluster --masters 3 --workers 1

printf 'name: one\ncommand: [sleep, "60"]\nenv: {PASSWORD: secret-of-one}\n' >"$work/job.yaml"
"$nexus" job submit "$work/job.yaml" >/dev/null
"$nexus" worker drain w1 --force --reason "new disk" >/dev/null
"$nexus" kv put setting 1 >/dev/null
expect 75 "version" "$nexus" kv put setting 2 --if-version 0
"$nexus" master transfer >/dev/null
printf 'name: m9\nkey: "7%063d"\nendpoint: tcp://127.0.0.1:9\n' 7 >"$work/m9.yaml"
"$nexus" api add-master --file "$work/m9.yaml" >/dev/null
"$nexus" master remove m9 >/dev/null
"$nexus" audit export --follow >"$work/followed" &
follower=$!

# Two clients without a valid token.
endpoint=$(sed -n 's/^ *- *//p;s/^endpoints: *\[\(.*\)\]/\1/p' "$dir/client.yaml" | tr -d ' "' | tr ',' '\n' | head -1)
for token in "" "Bearer wrong" "Bearer wrong"; do
    curl -sk ${token:+-H "Authorization: $token"} "$endpoint/api/v1/jobs" >/dev/null
done

shows() { "$nexus" audit list --wide | grep -qE -- "$1"; }
for line in "127.0.0.1 +submitJob +one +done +1 +one-1" "drainWorker +w1 +done" "putEntry +setting +done" \
    "putEntry +setting +conflict" "transferLeadership .*done" "addMaster +m9 +done" "removeMaster +m9 +done" "127.0.0.1 +listJobs .*denied +[23] "; do
    until_true 60 "the entry $line" shows "$line"
done
# The refusals may come in two batches. The second one must not change the exports below.
has_all_refusals() {
    "$nexus" audit list --result denied --json | grep -oE '"count": ?[0-9]+' | awk -F: '{ sum += $2 } END { exit sum != 3 }'
}
until_true 60 "all three refusals" has_all_refusals
expect 0 "drainWorker" "$nexus" audit list --target w1
[ "$("$nexus" audit list --result conflict --json | grep -o '"number"' | wc -l)" = 1 ] || fail "filter by result"

# An export continues where it ended, also after an interruption. It contains no secret.
"$nexus" audit export "$work/audit.jsonl" >/dev/null
count=$(wc -l <"$work/audit.jsonl")
printf '{"number":99' >>"$work/audit.jsonl"
"$nexus" kv delete setting >/dev/null
expect 0 "^1 new entries; the last one is $((count + 1))$" "$nexus" audit export "$work/audit.jsonl"
[ "$("$nexus" audit export)" = "$(cat "$work/audit.jsonl")" ] || fail "the export differs"
grep -q secret-of-one "$work/audit.jsonl" && fail "the audit contains a secret"
expect 64 "use either FILE or --after" "$nexus" audit export "$work/audit.jsonl" --after 3
expect 65 "is not an export" "$nexus" audit export "$work/job.yaml"

# A follower gets each entry as it comes.
until_true 60 "the last entry" grep -q '"operation":"deleteEntry"' "$work/followed"
kill "$follower"
diff <(sort -u "$work/followed") <(sort "$work/audit.jsonl") >/dev/null || fail "the follower has other entries"
