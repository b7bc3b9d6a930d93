#!/usr/bin/env bash
# Users with quotas, and a preempted job that saves a checkpoint on the signal, exits with 0, and continues from it.
. "$(dirname "$0")/lib.sh"
start_cluster --masters 1 --workers 1 --sites 1
cores=$("$nexus" worker list --json | field cpu)
cores=${cores%.0}
token=$("$nexus" token create ann --role submitter --json | field token)
ann() { NEXUS_TOKEN=$token "$nexus" "$@"; }
is() { [ "$(phase "$1")" = "$2" ]; }
refused() {
    local text=$1 output
    shift
    if output=$("$@" 2>&1); then fail "not refused: $*"; fi
    grep -qE -- "$text" <<<"$output" || fail "$*: expected \"$text\", got: $output"
}

refused 'there is no user "anne"' "$nexus" user set anne --cpu 1
refused '--memory: expected a size' "$nexus" user set ann --memory 64
refused '--gpus: expected a whole number' "$nexus" user set ann --gpus -1
refused '--share: expected a number' "$nexus" user set ann --share 0
refused 'give --share' "$nexus" user set ann
refused 'admin' ann user set ann --cpu 100
until_true 20 "the masters know quotas" "$nexus" user set default --max-priority 0
expect 0 "^admin .* 1000 " "$nexus" user set admin --max-priority 1000
expect 0 "^ann +2 +0 of $cores +0 of 1.00 GiB +0 +0 % +0 " \
    "$nexus" user set ann --share 2 --cpu "$cores" --memory 1GiB --gpus Unlimited

cat >"$work/train.sh" <<'SH'
#!/bin/sh
[ ! -e checkpoints/step ] || exec echo "continues at $(cat checkpoints/step)"
trap 'mkdir -p checkpoints; echo 41 >checkpoints/step; exit 0' TERM
echo begins
while :; do sleep 0.1; done
SH
printf '#!/bin/sh\nwhile [ ! -e "$1" ]; do sleep 0.1; done\n' >"$work/hold.sh"
chmod +x "$work/train.sh" "$work/hold.sh"
cd "$work" || exit 1
printf 'name: train\ncommand: [./train.sh]\nfiles: [train.sh]\nrestart: {attempts: 0}\n' >train.yaml
refused 'the highest of user ann is 0' ann job submit train.yaml --priority 1
refused 'needs 2.00 GiB of memory at once, and the quota of user ann is 1.00 GiB' ann job submit train.yaml --memory 2GiB

ann job submit train.yaml --cpu "$cores" --preemptible
until_logged 30 begins train-1
ann job submit hold.sh -- "$work"
until_true 20 "hold-2 is over the quota" expect 0 "QuotaExceeded: needs 1 core; user ann uses $cores core" "$nexus" job show hold-2
expect 0 "^ann +2 +$cores of $cores .* 100 % +0 +1 +1" "$nexus" user list
expect 0 "^Free +0 of $cores cores" "$nexus" status
ann job submit train.yaml --dry-run 2>&1 | tee "$work/plan" || true
grep -q "quota" "$work/plan" || fail "a dry run does not name the quota"

"$nexus" job submit hold.sh --name urgent --cpu "$cores" --priority 10 -- "$work/done"
until_true 60 "urgent-3 runs" is urgent-3 running
is train-1 queued || fail "the preempted job is $(phase train-1)"
expect 0 "preempted for job urgent-3" "$nexus" job show train-1
expect 0 begins "$nexus" job logs train-1
expect 0 "^urgent-3 .* admin" "$nexus" job list --owner admin
if "$nexus" job list --owner ann | grep urgent-3; then fail "--owner lists the job of another user"; fi

touch "$work/done"
until_succeeded 60 train-1
until_logged 20 "continues at 41" train-1
expect 0 "^Preempted +1 time" "$nexus" job show train-1
until_succeeded 30 hold-2
expect 0 "^w1 .* $cores core" "$nexus" worker list
expect 0 "^ann +1 +0 +0 +0 " "$nexus" user set ann --clear
expect 0 setUser "$nexus" audit list
