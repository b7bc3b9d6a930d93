#!/usr/bin/env bash
# Files of jobs survive a leader that is killed during the upload, a master that was down, damaged chunks, and workers that
# are killed. What nobody uses any more is deleted.
. "$(dirname "$0")/lib.sh"
start_cluster --masters 3 --workers 2 --sites 1 >/dev/null
mkdir "$work/home"
cd "$work/home"
head -c 40000000 /dev/urandom >data
sum=$(sha256sum <data)
cat >check.sh <<'SH'
[ -e .changed ] && echo "again, with my changes"
touch .changed # a hidden file is no output
sha256sum <data
[ -z "$WAIT" ] || sleep "$WAIT"
SH
submit() { "$nexus" job submit check.sh --files data "$@"; }
chunks() { ls "$dir/$1/chunks" | grep -c '^[0-9a-f]\{64\}$'; }

# The leader is killed when it has some of the files. The upload continues, and the job gets all of them.
old=$(leader)
submit --name first --wait >"$work/first" 2>&1 & upload=$!
until_true 40 "the upload has begun" eval '[ "$(chunks "$old")" -gt 10 ]'
# A master compares its chunks when it starts, and then only every ten minutes. So it must start after the submission.
pkill -STOP --pidfile "$dir/supervisor.pid"
kill -9 "$(pid_of "$old")"
wait $upload || fail "the upload has failed: $(cat "$work/first")"
pkill -CONT --pidfile "$dir/supervisor.pid"
expect 0 "$sum" "$nexus" job logs first-1

# The killed master runs again, and fetches what it lacks.
complete() { for m in m1 m2 m3; do [ "$(chunks $m)" = 155 ] || return 1; done; } # 153 of data, the script, the list
until_true 120 "all masters have all chunks" complete

# Each master has other damaged chunks; the workers have no copies. Every chunk is still somewhere.
i=0
for chunk in $(ls "$dir/m1/chunks"); do
    i=$((i + 1))
    printf damaged | dd of="$dir/m$((i % 3 + 1))/chunks/$chunk" conv=notrunc status=none
done
for w in w1 w2; do rm -f "$dir/$w/chunks"/*; done
submit --name second --ranks 2 --wait >/dev/null || fail "$("$nexus" job show second-2)"
expect 0 "$sum" "$nexus" job logs second-2

# A worker is killed while it runs the job. It returns, and the rank finds its own changes.
submit --name third --env WAIT=100 >/dev/null
until_logged 40 "$sum" third-3
worker=$("$nexus" job show third-3 --json | field worker_name)
other=w1; [ "$worker" = w1 ] && other=w2
"$nexus" worker drain $other >/dev/null
kill -9 "$(pid_of "$worker")"
until_logged 90 "again, with my changes" third-3
"$nexus" job stop third-3 >/dev/null
"$nexus" worker undrain $other >/dev/null

# The disk of a master is full. The others store the files and the outputs.
faults=$build/tests/libnexus_faults.so
if [ -e "$faults" ]; then
    "$nexus" down --dir "$dir" >/dev/null
    echo "$dir/m1/chunks/* write enospc" >"$work/rules"
    LD_PRELOAD=$faults NEXUS_FAULTS=$work/rules ASAN_OPTIONS=verify_asan_link_order=0 \
        start_cluster --masters 3 --workers 2 --sites 1 >/dev/null
    head -c 1000000 /dev/urandom >data
    submit --name fourth --env LD_PRELOAD= --outputs data --wait >"$work/fourth" 2>&1 || fail "$(cat "$work/fourth")"
    until_true 120 "m1 finds its disk full" grep -q "enospc: write of $dir/m1/chunks" "$dir/m1/node.log"
    "$nexus" job fetch fourth-4 --rank 0 "$work/fetched" >/dev/null
    cmp data "$work/fetched/data" || fail "the outputs are damaged"
fi

# With a short retention, files and working directories disappear after the jobs. Outputs need a purge.
"$nexus" down --dir "$dir" >/dev/null
for m in m1 m2 m3; do printf 'files: {keep: 1s}\n' >>"$dir/$m/master.yaml"; done
for w in w1 w2; do printf 'files: {keep: 1s}\n' >>"$dir/$w/worker.yaml"; done
start_cluster --masters 3 --workers 2 --sites 1 >/dev/null
[ ! -e "$faults" ] || "$nexus" job purge fourth-4 >/dev/null
empty() { for m in m1 m2 m3; do [ "$(chunks $m)" = 0 ] || return 1; done; [ -z "$(ls "$dir"/w?/tasks | grep -v :)" ]; }
until_true 120 "old files are deleted" empty
