#!/usr/bin/env bash
# A worker is lost with its disk. Its ranks continue on another worker from their newest checkpoints: those of a
# script for torchrun, of which only rank 0 saves a file, and those of nexus_checkpoint_save.
. "$(dirname "$0")/lib.sh"
start_cluster --masters 3 --workers 3 --sites 1 --cpu 2 >/dev/null
cd "$work"

cat >shared.py <<'PY'
import os, signal, sys, time
def save(step):
    with open("new.txt", "w") as file:
        file.write(f"{step} " + "x" * (600000 if step > 1 else 1000))
    os.replace("new.txt", "snapshot.txt")
def stop(*_):
    save(99)
    sys.exit()
step = int(open("snapshot.txt").read().split()[0]) if os.path.exists("snapshot.txt") else 0
if os.environ["RANK"] == "0":
    if step == 0:
        save(1)
        save(2)
    signal.signal(signal.SIGTERM, stop)
print("begins at", step, flush=True)
time.sleep(1000)
PY
cat >own.py <<'PY'
import time, nexus
group = nexus.join()
try:
    step, data = group.load_checkpoint()
except nexus.NotFound:
    step, data = 0, b""
print("begins at", step, bytes(data[:4]), flush=True)
for step in range(step + 1, step + 6):
    group.save_checkpoint(step, bytearray(b"data" * (100000 if step >= 5 else 1) + b"%d" % step))
time.sleep(1000)
PY
printf 'name: own\ncommand: [python3, own.py]\nfiles: [own.py]\ngang: {min: 3}\nresources: {cpu: 0.1}\n' >own.yaml
shared=$("$nexus" job submit shared.py --launch torchrun --ranks 2 --cpu 0.6 --checkpoints snapshot.txt)
own=$("$nexus" job submit own.yaml)

# copies JOB SIZE COUNT: the masters have checkpoints of that many ranks. Only the last one of each rank is large.
copies() { expect 0 "^Checkpoint +$2 of $3 ranks? on the masters" "$nexus" job show "$1"; }
until_true 90 "the last checkpoint of $shared is copied" copies "$shared" "586 KiB" 1
until_true 90 "the last checkpoints of $own are copied" copies "$own" "1.1[0-9]* MiB" 3

# The worker of rank 0 is lost. The supervisor cannot start it again, because its directory is gone.
worker() { "$nexus" job show "$shared" | awk '/^Ranks/ { getline; getline; print }' | grep -oE '\bw[0-9]\b'; }
lost=$(worker)
pid=$(pid_of "$lost")
kill -STOP "$pid" # it must not see its files disappear
mv "$dir/$lost" "$work/lost"
kill -9 "$pid"
# logs JOB TEXT COUNT: that many ranks have printed this in their latest attempt.
has_lines() { # JOB TEXT COUNT
    matches=$3 until_logged 90 "$2" "$1"
    [ "$("$nexus" job logs "$1" | grep -c "$2")" = "$3" ] || fail "too many lines with \"$2\": $("$nexus" job logs "$1")"
}
has_lines "$shared" "begins at 2" 2
has_lines "$own" "begins at 5 b'data'" 1
has_lines "$own" "begins at 0" 2 # no other rank was restarted

# A drained worker stops its ranks. What they save then is copied before they start elsewhere.
"$nexus" worker drain "$(worker)" >/dev/null
has_lines "$shared" "begins at 99" 2

# Ranks with aggregators restart one by one, and write one folder together. Rank 1 moves, and finds all of it.
"$nexus" job stop "$shared" >/dev/null
"$nexus" job stop "$own" >/dev/null
for name in w1 w2 w3; do "$nexus" worker undrain $name >/dev/null 2>&1 || true; done
cat >parts.sh <<'SH'
if [ "$NEXUS_ATTEMPT" != 0 ]; then
    echo found $(ls -t checkpoints) / $(ls checkpoints/latest/)
    exec sleep 1000
fi
for step in 8 9 10; do
    mkdir -p checkpoints/step-$step/empty
    echo $step >checkpoints/step-$step/part-$NEXUS_RANK
    touch -d @$((1000 + step)) checkpoints/step-$step/part-$NEXUS_RANK checkpoints/step-$step
done
echo snapshot >checkpoints/$NEXUS_RANK-00000000000000000001.checkpoint
[ "$NEXUS_RANK" = 1 ] || ln -s step-10 checkpoints/latest
until [ -e "$1/go" ]; do sleep 0.1; done
[ "$NEXUS_RANK" = 1 ] || rm -r checkpoints/step-8
[ "$NEXUS_RANK" = 1 ] || mkfifo checkpoints/pipe
sleep 1000
SH
signals=$work/signals && mkdir "$signals"
parts=$("$nexus" job submit parts.sh --ranks 2 --shards 1 --cpu 0.5 -- "$signals")
until_true 90 "the parts of $parts are copied" expect 0 "^Checkpoint +14 B of 2 ranks" "$nexus" job show "$parts"
touch "$signals/go"
until_true 90 "$parts names what is not copied" \
    expect 0 "^Not copied rank 0: checkpoints/pipe \(not a regular file\)" "$nexus" job show "$parts"
second=$("$nexus" job show "$parts" | awk '/^Ranks/ { getline; getline; getline; print }' | grep -oE '\bw[0-9]\b')
"$nexus" worker drain "$second" --force >/dev/null
has_lines "$parts" "found latest step-10 step-9 / empty part-0 part-1$" 1
