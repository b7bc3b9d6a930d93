#!/usr/bin/env bash
# The command line: suggestions, output that cannot be written, trusted certificates, secrets.
. "$(dirname "$0")/lib.sh"

# Commands of other programs, and typing errors. A short word must not match any command.
for habit in "logs:job logs ID" "jobs:job list" "node:worker list" "ps:job list" "stop:job stop \[ID...]" \
    "worker ls:worker list" "statsu:status" "rotate-root:cluster rotate-root" "drills:drill list"; do
    expect 64 "did you mean \"nexus ${habit#*:}\"" "$nexus" ${habit%%:*}
done
expect 64 "unknown command \"foo\"; see nexus --help" "$nexus" foo
expect 64 "run nexus cluster rotate-root" env -C "$work" "$nexus" root rotate
expect 64 "run nexus worker rotate" env -C "$work" "$nexus" key rotate
[ ! -e "$work/rotate" ] || fail "a verb has become a key file"

# Output that cannot be written.
full() { "$@" >/dev/full; }
closed() { "$@" >&-; }
expect 74 "cannot write to standard output: No space left" full "$nexus" version
expect 74 "cannot write to standard output: No space left" full "$nexus" --help
expect 74 "cannot write to standard output" closed "$nexus" version

start_cluster --masters 1 --workers 1 --sites 1

# Standard error names what was created. The files begin with a byte order mark.
printf '\xef\xbb\xbfname: lost\ncommand: [sleep, "100"]\nenv: {PASSWORD: open-sesame}\n' >"$work/job.yaml"
printf '\xef\xbb\xbf{"name": "json", "command": ["true"]}' >"$work/job.json"
expect 74 "created: job lost-1" full "$nexus" job submit "$work/job.yaml"
expect 74 "created: job lost-2" full "$nexus" job submit "$work/job.yaml" --wait
expect 74 "created: version [0-9]+" full "$nexus" kv put a b
expect 74 "created: a join token which is lost.*create another one" full "$nexus" worker token
! full "$nexus" worker token 2>&1 | grep -q nexus-join- || fail "a secret on standard error"
expect 0 "json-3" "$nexus" job submit "$work/job.json"

# Only the owner can read a join token, also if the shell created the file.
(umask 022 && "$nexus" worker token >"$work/join-token")
[ "$(stat -c %a "$work/join-token")" = 600 ] || fail "others may read the join token"
open=$(find_live "$dir" -type f -perm /077 ! -name '*-cert.pem' ! -name boot)
[ -z "$open" ] || fail "others may read $open"

# A viewer sees that a password is set, but not its value.
viewer=$(od -An -N16 -tx1 /dev/urandom | tr -d ' \n')
printf '\xef\xbb\xbf%s\n' "$(cat "$dir/m1/api-tokens")" >"$work/tokens" # a byte order mark here, too
echo "$(printf %s "$viewer" | b2sum -l 256 | cut -d ' ' -f 1) grafana viewer" >>"$work/tokens"
cat "$work/tokens" >"$dir/m1/api-tokens"
until_true 20 "the viewer's token" "$nexus" status --token "$viewer"
for command in "job show lost-1 --json" "job list --json"; do
    expect 0 '"PASSWORD":"\*\*\*"' "$nexus" $command --token "$viewer"
    expect 0 '"PASSWORD":"open-sesame"' "$nexus" $command
done

# Only the cluster's certificates are trusted. The system's certificates are not read.
mkdir "$work/stranger"
sed '/^authority:/d' "$dir/client.yaml" >"$work/stranger/client.yaml"
expect 65 "no trusted certificates are configured" "$nexus" status --dir "$work/stranger"
expect 77 "is not trusted" "$nexus" status --dir "$work/stranger" --system-authorities
if command -v strace >/dev/null; then
    # LeakSanitizer does not work under strace.
    ASAN_OPTIONS=detect_leaks=0 strace -f -e trace=openat -o "$work/trace" "$nexus" status >/dev/null
    ! grep -q /etc/ssl/certs "$work/trace" || fail "every command reads the system's certificates"
fi
