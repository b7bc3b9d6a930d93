#!/usr/bin/env bash
# The leading master is killed while many clients follow events. They continue on other masters: no event is lost, and
# none comes twice.
. "$(dirname "$0")/lib.sh"
command -v python3 >/dev/null || { echo "skipped: python3 is not installed"; exit 77; }
start_cluster --masters 3 --workers 1 >/dev/null
endpoints=$(grep -oE 'https://[^"]*' "$dir/client.yaml" | paste -sd,)
token=$(sed -n 's/^token: //p' "$dir/client.yaml" | tr -d '"')
python3 "$root/tests/topologies/followers.py" "$endpoints" "$token" "$dir/authority.pem" 30 "the end" >"$work/followers" 2>&1 &
followers=$!

submit() { printf 'name: %s\ncommand: ["true"]\n' "$1" | "$nexus" job submit - >/dev/null; }
submit early
follow() { [ "$(grep -c "^follows" "$work/followers")" = 30 ]; }
until_true 60 "30 clients that follow" follow
killed=$(leader)
kill -9 "$(pid_of "$killed")"
submit late
"$nexus" worker drain w1 --reason "the end" >/dev/null
wait "$followers" || fail "$(cat "$work/followers")"
[ "$(sed -nE 's/.* ([0-9]+) connections.*/\1/p' "$work/followers")" -gt 30 ] || fail "no client lost its connection"
