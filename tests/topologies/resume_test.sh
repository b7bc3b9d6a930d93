#!/usr/bin/env bash
# The masters keep the models and the checkpoints of a job after its end. A new job continues from them, also after a
# change of the leader and a purge of the former job. What no running job needs gives way.
# shellcheck source=tests/topologies/lib.sh
. "$(dirname "$0")/lib.sh"
start_cluster --masters 3 --workers 1 >/dev/null
"$nexus" down --dir "$dir" >/dev/null
for m in m1 m2 m3; do echo 'files: {checkpoints: 9MiB}' >>"$dir/$m/master.yaml"; done
start_cluster --masters 3 --workers 1 >/dev/null
export PYTHONPATH=$build/python PYTHONDONTWRITEBYTECODE=1
cd "$work"

# It writes the files of nexus.torch: a model at its start, when one is wanted, and when the job ends.
cat >rank.py <<'PY'
import json, os, signal, sys, time
from pathlib import Path
import nexus

stop = []
signal.signal(signal.SIGTERM, lambda *_: stop.append(1))
group, folder, own, progress = nexus.join(), Path(".nexus-group"), Path("checkpoints"), 0
folder.mkdir(exist_ok=True)
own.mkdir(exist_ok=True)

def wait(*names):
    while any((folder / name).exists() for name in names):
        time.sleep(0.02)

def save(send=True):
    global progress
    progress += 10
    group.report(progress, loss=progress + 1000 * ("NEXUS_RESUMED" in os.environ))
    tensor = dict(name="w", dtype="F16", stored="F32", shape=[256], offset=0)
    index = json.dumps(dict(progress=progress, saved_ms=time.time_ns() // 10**6, loss=1 / progress, ranks=1, processes=1,
                            kind=os.environ.get("KIND", "fixed"), tensors=[tensor])).encode()
    data = os.urandom(int(os.environ.get("BYTES", 1024))) + index + len(index).to_bytes(8, "little") + b"NXMODEL\n"
    (folder / "new").write_bytes(data)
    (folder / "new").rename(folder / f"{progress}-0.state")
    if send:
        (folder / "send").touch()
        wait("send", "sending")

if "NEXUS_RESUMED" in os.environ:
    (folder / "wanted-0-999").touch()
    wait("wanted-0-999", "fetching-0-999")
    progress = max(int(path.name.split("-")[0]) for path in folder.glob("*.state"))
    print("resumes", os.environ["NEXUS_RESUMED"], "at", progress, sorted(os.listdir(own)), os.environ["WORD"],
          Path("a.txt").read_text().strip(), Path("b.txt").read_text().strip(), *sys.argv[1:])
    print("has the seed of", os.environ.get("NEXUS_SEED", os.environ["NEXUS_RESUMED"]))
    marks = [Path(os.environ["MARKS"], f"{group.job}.{rank}") for rank in range(group.world_size)]
    marks[group.rank].touch()
    while not all(map(Path.exists, marks)):  # a slow rank would get the next file of rank 0
        time.sleep(0.02)
if group.rank == 0:
    save()
while not stop:
    time.sleep(0.02)
    if group.rank == 0 and (folder / "model-wanted").exists() and Path(os.environ["MARKS"], "asked").exists():
        (folder / "model-wanted").unlink()
        save()
    if Path("fail").exists():
        save(send=False)
        sys.exit(78)
if group.rank == 0 and (folder / "job-ends").exists():
    save(send=False)
    (own / f"after-{progress}").write_text("the program's own")
PY
echo first >a.txt && echo first >b.txt
echo '{name: train, command: [/usr/bin/python3, rank.py], files: [rank.py, a.txt, b.txt], env: {WORD: kept, MARKS: '"$work"'},
       resources: {cpu: 0.1}, aggregation: {shards: 0}}' >job.yaml
shows() { "$nexus" job show "$1" | grep -E "$2"; }
stop() { "$nexus" job stop "$1" >/dev/null && until_ended 60 "$1" cancelled; }
python() { /usr/bin/python3 -c "import nexus; client = nexus.Client(); $1"; }
# Of two values within a second, only the later one may be stored. So the test waits for each.
has_curve() { [ "$(python "print(*(int(p.value) for p in client.read_job_metrics('$1').points))")" = "$2" ]; }

first=$("$nexus" job submit job.yaml)
until_true 60 "the first model is listed" shows "$first" "^Model +progress 10, loss 0.1, 512 B, saved"
until_true 60 "the first point" has_curve "$first" 10
expect 0 "^10 20 True" python "
asked = answer = client.refresh_job_model('$first')
open('asked', 'w').close()  # a quicker rank could answer before the master does
while answer.answered < asked.requested: answer = client.list_job_models('$first', index=answer.index, wait='20s')
print(*(model.progress for model in answer.models), asked.requested > asked.answered)"
until_true 60 "the second point" has_curve "$first" "10 20"
expect 75 "has not ended" "$nexus" job resume "$first"
stop "$first"
expect 0 "^Model +progress 30, .*2 earlier" "$nexus" job show "$first"
expect 66 "no model at progress 15: it has 10, 20, 30" "$nexus" job resume "$first" --at 15
other=$("$nexus" token create other --role operator 2>/dev/null)
until_true 60 "the master knows the token" expect 77 "only its owner and admins" env NEXUS_TOKEN="$other" "$nexus" job resume "$first"

old_leader=$(leader)
kill -KILL "$(pid_of "$old_leader")"
until_true 60 "another master leads" "$nexus" kv put a b

# Both jobs wait until the former one is purged.
"$nexus" worker drain w1 >/dev/null
echo second >b.txt
second=$("$nexus" job resume "$first" --ranks 2 --files b.txt -- --more)
echo third >b.txt
earlier=$(python "print(client.resume('$first', at=20, files='b.txt', cpu=0.2, env={'KIND': 'synchronous'}).id)")
"$nexus" job purge "$first" >/dev/null
expect 66 "was purged" "$nexus" job resume "$first"
"$nexus" worker undrain w1 >/dev/null
until_logged 60 "resumes $first at 30 \['after-30'\] kept first second --more" "$second" --rank 1 # a new rank has all
until_logged 60 "resumes $first at 20 \[\] kept first third" "$earlier" --rank 0 # an earlier model comes alone
until_true 60 "the curve goes on from the chosen model" has_curve "$earlier" "10 20 1030"

# A rank that fails for good leaves its last file, too.
touch "$dir/w1/tasks/$earlier.0/fail"
until_ended 60 "$earlier" failed
expect 0 "^Model +progress 40," "$nexus" job show "$earlier"
expect 75 "synchronously, so it cannot become elastic" "$nexus" job resume "$earlier" --ranks 1:2
until_true 60 "rank 0 has resumed, too" shows "$second" "^Model +progress 40,"
stop "$second"
third=$(python "print(client.resume_job('$second', ranks=1).id)")
until_logged 60 "resumes $second at 50 \['after-30', 'after-50'\]" "$third" --rank 0 # checkpoints of two jobs arrive
until_logged 60 "has the seed of $first" "$third" --rank 0
stop "$third"

idle=$("$nexus" job submit --cpu 0.1 -- sleep 1000)
stop "$idle"
expect 66 "nothing to continue from" "$nexus" job resume "$idle"

# The masters have 9 MiB. Two files of the second job exceed half of that, so its last copy needs a second try.
# They leave no room for a third file, even if each new chunk is on only two of the masters.
large=$("$nexus" job submit job.yaml --env BYTES=2000000)
until_true 60 "a large model is listed" shows "$large" "^Model +progress 10,"
stop "$large"
expect 0 "^$large .* 3.8[0-9]* MiB" "$nexus" storage
hungry=$("$nexus" job submit job.yaml --env BYTES=4600000)
until_true 60 "its model fits" shows "$hungry" "^Model +progress 10,"
expect 1 "" shows "$large" "^Dropped"
stop "$hungry"
expect 0 "nexus job purge" "$nexus" job show "$hungry" # the last model of another job does not give way
expect 0 "^Model +progress 20," "$nexus" job show "$large"
expect 0 "^Dropped .* needed the room" "$nexus" job show "$large"
expect 66 "was dropped on" "$nexus" job resume "$large" --at 10
expect 0 "$large.*models_dropped" "$nexus" events
"$nexus" backup ledger.backup >/dev/null
