#!/usr/bin/env bash
# Secrets of two users reach only their jobs, also after a failover and a restore, and are in no file.
# shellcheck disable=SC2016 # the shells of the ranks expand these variables
. "$(dirname "$0")/lib.sh"
start_cluster --masters 3 --workers 1 --sites 1
alice=$("$nexus" token create alice --role submitter 2>/dev/null)
bob=$("$nexus" token create bob --role submitter 2>/dev/null)
as() { local token=$1; shift; NEXUS_TOKEN=$token "$nexus" "$@"; }
until_true 30 "the tokens are known" as "$bob" status
value=hf_$(head -c 16 /dev/urandom | od -An -tx1 | tr -d ' \n')
sum() { printf %s "$1" | cksum; }

# submit TOKEN SCRIPT [OPTIONS]: submits a job with the secret.
submit() {
    printf '#!/bin/sh\n%s\n' "$2" >"$work/job.sh"
    as "$1" job submit "$work/job.sh" --secret HF_TOKEN --cpu 0.1 "${@:3}"
}
# gets TOKEN VALUE: the jobs of that user get this value.
gets() { submit "$1" '[ "$(printf %s "$HF_TOKEN" | cksum)" = "$SUM" ]' --env "SUM=$(sum "$2")" --wait --timeout 60; }

# files_with TEXT: lists the files that contain it. grep would read the holes of LMDB's files: gigabytes.
files_with() {
    TEXT=$1 python3 - "$work" <<'END'
import errno, os, sys
for path in filter(os.path.isfile, (f"{folder}/{name}" for folder, _, names in os.walk(sys.argv[1]) for name in names)):
    try:
        with open(path, "rb") as file:
            end = 0
            while True:
                start = os.lseek(file.fileno(), end, os.SEEK_DATA)
                end = os.lseek(file.fileno(), start, os.SEEK_HOLE)
                if os.environb[b"TEXT"] in os.pread(file.fileno(), end - start, start):
                    print(path)
    except OSError as error:
        if error.errno not in (errno.ENXIO, errno.ENOENT):  # no more data; deleted meanwhile
            raise
END
}

# A file from Windows, and the prompt, which shows nothing.
printf '\xef\xbb\xbf%s\r\n' "$value" | as "$alice" secret set HF_TOKEN
NEXUS_TOKEN=$bob python3 - "$nexus" <<'END'
import os, pty, sys
pid, terminal = pty.fork()
if not pid:
    os.execv(sys.argv[1], ["nexus", "secret", "set", "HF_TOKEN"])
shown = b""
while b"shown): " not in shown:
    shown += os.read(terminal, 100)
os.write(terminal, b"value of bob\n")
while b"is set" not in shown:
    shown += os.read(terminal, 100)
assert b"of bob" not in shown and os.waitpid(pid, 0)[1] == 0, shown
END
expect 64 "never an argument" "$nexus" secret set A=b
expect 64 "unknown option --value" "$nexus" api set-secret A --value b
expect 65 "no such variable" "$nexus" secret set A --from-env NO_SUCH_VARIABLE
gets "$alice" "$value"
gets "$bob" "value of bob"
expect 65 '"admin" has no secret HF_TOKEN: first run nexus secret set HF_TOKEN' \
    "$nexus" job submit "$work/job.sh" --secret HF_TOKEN
expect 77 "only an admin" as "$bob" secret remove HF_TOKEN --user alice
expect 0 "HF_TOKEN +alice" "$nexus" secret list --user alice

# The value is masked in the output, also in two writes, and in the reason of a failure.
submit "$alice" 'printf "token %.9s" "$HF_TOKEN"; sleep 0.2; echo "${HF_TOKEN#?????????}."
    printf "{\"message\": \"denied: %s\"}" "$HF_TOKEN" >"$TORCHELASTIC_ERROR_FILE"; exit 1' --launch torchrun
until_true 30 "the rank fails" expect 0 'denied: \*\*\*' "$nexus" job show job-3 --json
until_logged 30 'token \*\*\*\.' job-3 --attempt 0

# A job that waits fails when its secret is removed.
as "$bob" job submit "$work/job.sh" --secret HF_TOKEN --name waits --cpu 4000 || [ $? = 2 ]
as "$bob" secret remove HF_TOKEN
until_true 30 "the job fails" expect 0 "its secret HF_TOKEN was removed" "$nexus" job show waits-4 --json

# Another leader has the key. A new token of the user keeps the secret.
alice=$("$nexus" token rotate alice --keep 0 2>/dev/null)
kill -KILL "$(pid_of "$(leader)")"
until_true 30 "the new token is known" as "$alice" secret list
gets "$alice" "$value"

# No command line, file or answer has the value while a rank and a set-up have it.
submit "$alice" 'echo "has $HF_TOKEN"; exec sleep 600' --name holds
until_logged 30 'has \*\*\*' holds-6
submit "$alice" true --name prepares --setup "sh -c 'echo gets \$HF_TOKEN; exec sleep 600'"
until_logged 30 'gets \*\*\*' prepares-7
"$nexus" backup "$work/backup"
{
    as "$alice" secret list --json
    "$nexus" job show holds-6 --json
    "$nexus" audit list --json
    "$nexus" events --json
    cat /proc/[0-9]*/cmdline 2>/dev/null || true
} >"$work/answers"
grep -aq setSecret "$work/answers" || fail "the audit lacks setSecret"
found=$(files_with HF_TOKEN)
for file in backup ledger/ log/ w1/tasks/; do
    [[ $found == *"$file"* ]] || fail "the search does not find the name in $file: $found"
done
found=$(files_with "${value#hf_}")
[ -z "$found" ] || fail "these files have the value: $found"
"$nexus" job stop holds-6
"$nexus" job stop prepares-7

# A restored cluster needs the root key for its secrets.
"$nexus" down --dir "$dir" >/dev/null
rm -rf "$dir"/m?/log "$dir"/m?/ledger
mv "$dir/root.key" "$work/root.key"
"$nexus" root "$dir/root.key" >/dev/null
expect 0 "is not the root key that encrypts 1 of" "$nexus" restore "$work/backup" --dir "$dir"
mv "$work/root.key" "$dir/root.key"
start_cluster --masters 3 --workers 1 --sites 1
gets "$alice" "$value"

# Another holder of the name inherits nothing.
"$nexus" token revoke alice
alice=$("$nexus" token create alice --role submitter 2>/dev/null)
until_true 30 "the secrets are gone" expect 0 "there are no secrets" as "$alice" secret list
