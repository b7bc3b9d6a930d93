#!/usr/bin/env bash
# Tokens for the API: what each role may do, on every master, until the token expires or is revoked.
. "$(dirname "$0")/lib.sh"
start_cluster --masters 3 --workers 1

as() { local token=$1; shift; "$nexus" "$@" --token "$token"; }
create() { "$nexus" token create "$@" 2>/dev/null; }
alice=$(create alice --role submitter)
bob=$(create bob --role operator)
reader=$(create reader)
endpoints=$(grep -o 'https://[0-9.:]*' "$dir/client.yaml" | sort -u)
[ "$(wc -l <<<"$endpoints")" = 3 ] || fail "three endpoints: $endpoints"
await_token() { for endpoint in $endpoints; do until_true 30 "the token on $endpoint" as "$1" status --endpoint "$endpoint"; done; }

# A follower that has stood still catches up before it judges a new token.
address() { echo "https://127.0.0.1:$(sed -n 's/^  port: //p' "$dir/$1/master.yaml")"; }
first=$(leader)
[ "$first" = m1 ] && follower=m2 || follower=m1
kill -STOP "$(pid_of "$follower")"
for key in $(seq 40); do "$nexus" kv put "k$key" "$(printf '%60000s' x)" --endpoint "$(address "$first")" >/dev/null; done
late=$(create late --endpoint "$(address "$first")")
as "$late" job list --endpoint "$(address "$follower")" >"$work/late" 2>&1 &
sleep 0.1
kill -CONT "$(pid_of "$follower")"
wait $! || fail "the follower refuses a new token: $(cat "$work/late")"
"$nexus" token revoke late >/dev/null

submit() { printf 'name: %s\ncommand: [sleep, "60"]\n' "$2" | as "$1" job submit -; }

# Jobs belong to the token that has submitted them.
submit "$alice" mine
submit "$(sed -n 's/^token: *//p' "$dir/client.yaml" | tr -d '"')" other
expect 77 'may not call submitJob.* role viewer' submit "$reader" x
expect 77 'job other-2 belongs to "admin"' as "$alice" job stop other-2
expect 0 "" as "$alice" job stop mine-1
expect 0 "" as "$bob" job stop other-2
expect 77 "needs operator" as "$alice" worker drain w1
expect 0 "draining" as "$bob" worker drain w1
expect 77 "needs admin" as "$bob" token list
expect 0 '"role": "operator"' as "$bob" api get-caller

# The list shows no secret. A file with a token is only for its owner.
expect 0 "alice +submitter +all" "$nexus" token list --wide
! "$nexus" token list --json | grep -qE "[1-9a-f]{40}" || fail "a hash in the list"
(umask 022 && "$nexus" token create file >"$work/token" 2>/dev/null)
[ "$(stat -c %a "$work/token")" = 600 ] || fail "others may read the token"

expect 0 "more tokens exist.*--after 'alice'" "$nexus" token list --limit 1
expect 0 "bob" "$nexus" token list --limit 1 --after alice

# A token that is revoked is rejected by all masters, also for a request that waits.
follow() { curl -sSN --retry 5 --cacert "$dir/authority.pem" -H "Authorization: Bearer $1" -H "Accept: text/event-stream" "$2"; }
url=$(head -1 <<<"$endpoints")
follow "$reader" "$url/api/v1/events" >"$work/events" &
stream=$!
until_true 20 "the first event" grep -q '^data' "$work/events"
expect 0 "reader is revoked" "$nexus" token revoke reader
for endpoint in $endpoints; do
    expect 77 "revoked|does not know" as "$reader" status --endpoint "$endpoint"
done
"$nexus" worker undrain w1 >/dev/null # an event that it must not see
until_true 30 "the end of its stream" eval "! kill -0 $stream 2>/dev/null"
! grep -q undrain "$work/events" || fail "a revoked token reads events"

# A repeated request returns the same token, unless this token is no longer valid.
again() {
    curl -sS --retry 5 --cacert "$dir/authority.pem" \
        -H "Authorization: Bearer $(sed -n 's/^token: *//p' "$dir/client.yaml" | tr -d '"')" \
        -H "Content-Type: application/json" -H "Idempotency-Key: one" -d '{"name": "ci"}' "$url/api/v1/tokens"
}
token=$(again | field token)
[ -n "$token" ] && [ "$(again | field token)" = "$token" ] || fail "a repeated request returns another token"
"$nexus" token revoke ci >/dev/null
expect 0 "use another Idempotency-Key" again

# The settings of a name outlast its token, and both commands say so.
create intern >/dev/null
"$nexus" user set intern --share 5 --max-priority 900 >/dev/null
expect 0 "settings of intern stay.*: share, max_priority$" "$nexus" token revoke intern
expect 0 "nexus user set intern --clear" "$nexus" token create intern
"$nexus" user set intern --clear >/dev/null
expect 0 "^intern is revoked $" eval '"$nexus" token revoke intern 2>&1 | tr "\n" " "'

# Only an admin can revoke its own token.
guest=$(create guest)
boss=$(create boss --role admin)
await_token "$boss"
expect 77 "role" as "$guest" token revoke guest
expect 0 "That was your own token" as "$boss" token revoke boss
"$nexus" token revoke guest >/dev/null

# A user logs in, and then needs no options.
key=$("$nexus" fingerprint)
user() { (cd "$work" && env -u NEXUS_DIR HOME="$work/home" "$nexus" "$@"); }
m1=$("$nexus" master list --json | grep -o 'https://[0-9.:]*' | head -1)
log_in() { user login "$m1" --fingerprint "$1" <<<"$2"; }
mkdir "$work/home"
expect 65 "If this is right, use --fingerprint" user login "$m1" </dev/null
expect 77 "another fingerprint" log_in "${key:1}${key:0:1}" "$alice"
expect 77 "does not know" log_in "$key" wrong
expect 69 "cannot connect" user login https://127.0.0.1:1 </dev/null
expect 65 "no endpoint is given" user login , </dev/null
expect 0 "You are alice \(submitter\)" log_in "$key" "$alice"
[ "$(stat -c %a "$work/home/.config/nexus/client.yaml")" = 600 ] || fail "others may read the stored token"
[ "$(grep -c https:// "$work/home/.config/nexus/client.yaml")" = 3 ] || fail "it does not know all masters"
expect 0 Leader user status
expect 77 "does not know" log_in "$key" wrong # the access of before stays
expect 0 Leader user status

# With several clusters, each one is a context. Another cluster does not replace the access to this one.
other=$work/other
at_exit '"$nexus" down --dir "$other" >/dev/null 2>&1'
"$nexus" up --detach --dir "$other" --port 0 --masters 1 --workers 0 >/dev/null
other_url=$(sed -n 's/^ *- //p' "$other/client.yaml" | tr -d '"')
other_token=$(sed -n 's/^token: *//p' "$other/client.yaml" | tr -d '"')
log_in_there() { user login "$other_url" --fingerprint "$("$nexus" fingerprint --dir "$other")" "$@" <<<"$other_token"; }
expect 73 "use --context NAME to have both" log_in_there
expect 0 "You are admin" log_in_there --context lab
expect 0 "^default +- +$m1" user context
expect 0 "^lab +yes +$other_url" user context
expect 0 "$other_url" user status
expect 0 "$m1" user --context default status
expect 66 'there is no context "lap"' user status --context lap
expect 0 "in use is default" user context use default
expect 0 "$m1" user status
NEXUS_CONTEXT=lab expect 0 "$other_url" user status
ln -s other "$work/nexus-cluster"
expect 0 "here, commands use the cluster in ./nexus-cluster" user context use lab
expect 0 "^./nexus-cluster +yes +$other_url" user context
if [ "$(id -u)" = 0 ]; then # another user has put it there
    chown 1 "$other/client.yaml"
    expect 77 "belongs to another user" user status
    expect 0 "$other_url" user status --dir ./nexus-cluster
    chown 0 "$other/client.yaml"
fi
rm "$work/nexus-cluster"
expect 0 "nexus/lab no longer has a token" user logout
expect 66 "no cluster is configured" user status # it does not use another context instead
expect 0 "no longer has a token" user logout --context default
expect 0 "there are no contexts" user context

# Rotated and expired ones.
new=$("$nexus" token rotate alice --keep 3600 2>/dev/null)
await_token "$new"
expect 0 Leader as "$alice" status
new=$("$nexus" token rotate bob --keep 2 2>/dev/null)
short=$(create short --expires 2)
replaced() { expect 77 "replaced by a newer" as "$bob" status; }
expired() { expect 77 "has expired" as "$short" status; }
until_true 30 "the end of the old token" replaced
until_true 30 "the end of the short token" expired
expect 0 Leader as "$new" status
