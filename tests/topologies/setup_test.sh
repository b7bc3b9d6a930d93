#!/usr/bin/env bash
# A setup command runs once for each worker, owner and content. Only a run that has succeeded counts.
. "$(dirname "$0")/setup_lib.sh"
start_cluster --masters 1 --workers 1 --sites 1 >/dev/null

cat >setup.sh <<SH
echo run >>$work/runs
mkdir out; cp config.txt out/download
echo "downloading \${MODEL:-}"
until [ -e $work/go ]; do sleep 0.05; done
[ ! -e $work/fault ] || { echo "the server says no"; exit 3; }
SH
echo one >config.txt
echo 'echo "has $(cat out/download)"; echo changed >out/download' >train.sh
job=(train.sh --files . --setup "sh setup.sh" --cpu 0.1)
ran() { [ "$(wc -l <"$work/runs")" = "$1" ]; }
expect_runs() { ran "$1" || fail "the set-up ran $(wc -l <"$work/runs") times, not $1"; }

# Phase and output are shown while it runs. A cancelled run does not count, nor one whose worker is killed.
"$nexus" job submit "${job[@]}" --name slow >/dev/null
until_true 30 "the phase" expect 0 "runs its setup command" "$nexus" job show slow-1
until_logged 30 "downloading" slow-1
"$nexus" job stop slow-1 >/dev/null
until_true 30 "the removal of the cancelled entry" has_entries 0

"$nexus" job submit "${job[@]}" --name slow --ranks 2 --outputs out >/dev/null
until_true 30 "the second run" ran 2
kill -9 "$(pid_of w1)"
until_true 60 "the run after the worker's restart" ran 3
for rank in 0 1; do
    until_logged 30 "rank $rank . downloading" slow-2
done
until_true 30 "the phase of the other rank" expect 0 "waits for the same set-up" "$nexus" job show slow-2
touch "$work/go"
expect 0 "" "$nexus" job watch slow-2
expect_runs 3
"$nexus" job fetch slow-2 "$work/fetched" >/dev/null
[ "$(find "$work/fetched" -name download | wc -l)" = 2 ] || fail "results of the set-up cannot be outputs"

# It runs again for a file that it has read and for other variables, but not for the program or after a restart.
echo "# edited" >>train.sh
restart_with 'files: {environments: 1MiB}'
run 0 "${job[@]}"
says "has one"
expect_runs 3
echo two >config.txt
run 0 "${job[@]}"
says "config.txt has changed"
says "has two"
run 0 "${job[@]}" --env MODEL=large
says "downloading large"
expect_runs 5

touch "$work/fault"
echo three >config.txt
run 1 "${job[@]}" --ranks 2
says "w1.*setup command exited with code 3.*the server says no"
rm "$work/fault"
run 0 "${job[@]}"
says "has three"

run 1 train.sh --setup "sleep 600" --setup-timeout 1
expect 0 "w1: its set-up has not ended within setup_timeout \(1s\)" "$nexus" job show "$id"

# It has found a file of one job and made none. A job without that file needs a run of its own.
echo '[ -e corpus ] || echo downloaded >corpus' >get.sh
echo 'cat corpus' >read.sh
echo brought >corpus
run 0 read.sh --files corpus --setup "sh get.sh"
run 0 read.sh --setup "sh get.sh"
says downloaded

# Another owner gets a run of its own.
before=$(wc -l <"$work/runs")
token=$("$nexus" token create bob --role submitter --json | field token)
NEXUS_TOKEN=$token run 0 "${job[@]}"
expect_runs $((before + 1))

# An environment that it makes is the rank's. Where the sandbox has mounts, the rank cannot change it.
echo 'tool "in $CONDA_PREFIX"; touch env/new; echo "$(ls "$CONDA_PREFIX"/../../../.. | wc -l) owner"' >main.sh
run 0 main.sh --setup 'mkdir -p env/conda-meta env/bin && ln -s /bin/echo env/bin/tool'
says "in .*/env$"
if grep -q "mount namespaces" "$dir/w1/node.log"; then
    says "Read-only file system"
    says "1 owner"
fi

# In a workdir, the results stay there.
mkdir "$work/shared"
echo 'echo made >result' >"$work/shared/make.sh"
echo "{name: shared, workdir: $work/shared, setup: sh make.sh, command: cat result}" >"$work/job.yaml"
in_workdir() { run 0 "$work/job.yaml"; }
in_workdir
in_workdir
says reusing
rm "$work/shared/result"
in_workdir
says made
echo 'echo newer >result' >"$work/shared/make.sh"
in_workdir
says newer

# What is in use stays, although it is larger than the limit.
echo 'sleep 600' >large.sh
"$nexus" job submit large.sh --setup "head -c 2000000 /dev/urandom >data" >"$work/said"
until_true 30 "the eviction of the others" has_entries 1
until_true 30 "the warning" grep -q "larger than files.environments" "$dir/w1/node.log"
has_entries 1 || fail "an environment in use was deleted"
"$nexus" job stop "$(grep -oE 'large-[0-9]+' "$work/said" | head -1)" >/dev/null
until_true 30 "its eviction" has_entries 0
