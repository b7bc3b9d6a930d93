#!/usr/bin/env bash
# A folder with a script travels to a worker, only changes are sent again, and outputs outlive the worker. Masters
# and workers have separate directories; the tasks cannot read the folder of the user.
. "$(dirname "$0")/lib.sh"
start_cluster --masters 3 --workers 2 --sites 1 >/dev/null
"$nexus" down --dir "$dir" >/dev/null
for m in m1 m2 m3; do echo 'files: {job_size: 256MiB}' >>"$dir/$m/master.yaml"; done
for w in w1 w2; do echo 'files: {outputs: 256MiB}' >>"$dir/$w/worker.yaml"; done
start_cluster --masters 3 --workers 2 --sites 1 >/dev/null

home=$work/home # the folder of the user
mkdir -p "$home/src/deep" "$home/data" "$home/.git" "$home/logs"
cd "$home"
cat >train.py <<'PY'
import os, sys
from src.model import factor
rank = int(os.environ["NEXUS_RANK"])
assert not os.getcwd().startswith(os.environ["USER_HOME"]), "this is the user's folder"
with open("result.txt", "w") as file:
    print(rank * factor, open("data/large", "rb").read(5).decode(), *sys.argv[1:], file=file)
os.makedirs("parts/empty", exist_ok=True)
open(f"parts/{rank}.log", "w").write("log")
print(sorted(os.listdir(".")))
sys.exit(int(os.environ.get("CODE", 0)))
PY
echo 'factor = 10' >src/model.py
echo secret >.git/config
echo old >logs/a.log
echo '/logs' >.nexusignore
{ printf first; head -c 3000000 /dev/urandom; } >data/large

submit() { "$nexus" job submit train.py --files . --outputs result.txt -o parts --env "USER_HOME=$home" "$@"; }

# Prints how many chunks of files the masters have received from users.
uploads() {
    local api token
    token=$(sed -n 's/^token: //p' "$dir/client.yaml" | tr -d '"')
    for api in $(sed -n 's/^ *- //p' "$dir/client.yaml" | tr -d '"'); do
        curl -s --cacert "$dir/authority.pem" -H "Authorization: Bearer $token" "$api/metrics"
    done | awk '/^nexus_http_requests_total.*method="PUT"/ { sum += $NF } END { print sum + 0 }'
}
# expect_uploads COUNT WHAT: that many chunks were sent since the last call.
expect_uploads() {
    local now
    now=$(uploads)
    [ $((now - before)) = "$1" ] || fail "$2 has sent $((now - before)) chunks, expected $1"
    before=$now
}
before=0

submit --ranks 2 --wait -- --epochs 3 >"$work/first" || fail "$(cat "$work/first"; "$nexus" job show train-1)"
expect 0 "'.nexusignore', 'data', 'parts', 'result.txt', 'src'" "$nexus" job logs train-1
! "$nexus" job logs train-1 | grep -E "'logs'|'.git'" || fail "ignored files have travelled"

expect_uploads 16 "the first submission" # 12 of data/large, 3 small files, the list of files

# The outputs of both ranks. Files that exist are not replaced without being asked.
expect 0 "^4 files, .* in train-1$" "$nexus" job fetch train-1
[ "$(cat train-1/rank-1/result.txt)" = "10 first --epochs 3" ] || fail "rank 1: $(cat train-1/rank-1/result.txt)"
[ "$(find train-1 -type f | sort | tr '\n' ' ')" = "train-1/rank-0/parts/0.log train-1/rank-0/result.txt \
train-1/rank-1/parts/1.log train-1/rank-1/result.txt " ] || fail "other files were fetched: $(find train-1)"
expect 0 "4 unchanged" "$nexus" job fetch train-1
echo mine >train-1/rank-0/result.txt
expect 73 "train-1/rank-0/result.txt exists and has another content.*--force" "$nexus" job fetch train-1
[ "$(cat train-1/rank-0/result.txt)" = mine ] || fail "a file was replaced"
expect 0 "3 unchanged" "$nexus" job fetch train-1 --force
[ "$(cat train-1/rank-0/result.txt)" = "0 first --epochs 3" ] || fail "a file was not replaced with --force"
rm -r train-1

# The same files again: nothing is sent. One changed file: only that file, and the new list of files.
submit --wait >/dev/null || fail "train-2"
expect_uploads 0 "submitting the same files again"
"$nexus" job fetch train-2 --rank 0 "$work/two" >/dev/null
[ "$(cat "$work/two/result.txt")" = "0 first" ] || fail "train-2 has other outputs"
echo 'factor = 7' >src/model.py
submit --ranks 2 --wait >/dev/null || fail "train-3"
expect_uploads 2 "a small change"

# A rank that fails or is stopped keeps its outputs, too. Missing ones are no cause of a failure.
expect 1 "" submit --env CODE=3 --name failing --outputs nothing --wait
expect 0 "exited with code 3; failures: " "$nexus" job show failing-4
expect 0 "^2 files" "$nexus" job fetch failing-4 --rank 0
cat >slow.sh <<'SH'
echo half >state; echo ready; sleep 600
SH
"$nexus" job submit slow.sh --outputs state >/dev/null
until_logged 60 "^ready$" slow-5
expect 66 "rank 0 of slow-5 has no outputs yet" "$nexus" job fetch slow-5
"$nexus" job stop slow-5 >/dev/null
until_ended 60 slow-5 cancelled
"$nexus" job fetch slow-5 --rank 0 >/dev/null
[ "$(cat slow-5/state)" = half ] || fail "slow-5 has no outputs"

# A job file: its files are relative to it. An executable file runs as it is.
mkdir -p "$work/jobs/tool"
printf '#!/bin/sh\ncat tool/text "$@"\n' >"$work/jobs/tool/show"
chmod +x "$work/jobs/tool/show"
echo hello >"$work/jobs/tool/text"
printf 'name: show\ncommand: [tool/show]\nfiles: [tool]\n' >"$work/jobs/show.yaml"
expect 0 "" "$nexus" job submit "$work/jobs/show.yaml" --wait --files train.py -- train.py
expect 0 "^hello" "$nexus" job logs show-6
expect 0 "^import os, sys" "$nexus" job logs show-6
expect 66 "nothing to fetch" "$nexus" job fetch show-6 # it has only read its files

# The directory of a cluster has keys, and never travels.
echo 'find . -name "*.key" -o -name client.yaml | wc -l; ls -d */home' >keys.sh
[ -e "$dir/root.key" ] || fail "the cluster has no root.key"
"$nexus" job submit keys.sh --files "$work" --wait >/dev/null || fail "keys-7"
expect 0 "^0$" "$nexus" job logs keys-7
expect 0 "/home$" "$nexus" job logs keys-7

# Outputs that are too large: the job succeeds, and says where they are.
echo 'truncate -s 300M huge' >huge.sh
expect 0 "succeeded; rank 0 exited with code 0; huge stays on its worker: .* at most 256 MiB" \
    "$nexus" job submit huge.sh -o huge --wait
expect 0 "huge \(300 MiB\) stays on worker w[12] until" "$nexus" job show huge-8

# The workers are gone. A link that leads out of the folder is not followed.
"$nexus" worker remove w1 >/dev/null
"$nexus" worker remove w2 >/dev/null
for w in w1 w2; do until_true 60 "the end of $w" flock --nonblock "$dir/$w/node.lock" true; done
rm -rf "$dir"/w1 "$dir"/w2
expect 0 "^2 files" "$nexus" job fetch train-3 --rank 1 "$work/three"
[ "$(cat "$work/three/result.txt")" = "7 first" ] || fail "train-3 has other outputs"
mkdir "$work/four" "$work/outside"
ln -s "$work/outside" "$work/four/parts"
expect 74 "does not follow" "$nexus" job fetch train-3 --rank 1 "$work/four" --force
[ -z "$(ls "$work/outside")" ] || fail "fetch has written outside of its folder"

# What cannot travel.
ln -s /etc/passwd "$home/link"
expect 65 "link: a symbolic link.*\.nexusignore" submit
rm "$home/link"
truncate -s 300M "$home/data/huge"
expect 65 "have 303 MiB, and the limit is 256 MiB. The largest are data/huge \(300 MiB\)" submit
expect 66 "cannot read .*nothing: No such file" "$nexus" job submit train.py --files nothing
