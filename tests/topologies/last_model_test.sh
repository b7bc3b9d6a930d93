#!/usr/bin/env bash
# A training that stops for any reason leaves its last model on the masters, or users learn what the model lacks.
# shellcheck source=tests/topologies/lib.sh
. "$(dirname "$0")/lib.sh"
python_loads_library || exit 77
start_cluster --masters 1 --workers 1 >/dev/null
export PYTHONPATH=$build/python PYTHONDONTWRITEBYTECODE=1
cd "$work"

# It writes the files of nexus.torch. The masters get a model at progress 10, and then it trains up to 50.
cat >rank.py <<'PY'
import json, os, signal, sys, time
from pathlib import Path
import nexus

group, folder, ending = nexus.join(), Path(".nexus-group"), sys.argv[-1]
folder.mkdir(exist_ok=True)

def ask(request, working):
    (folder / request).touch()
    while (folder / request).exists() or (folder / working).exists():
        time.sleep(0.02)

def save(progress, final=False):
    index = json.dumps(dict(progress=progress, saved_ms=time.time_ns() // 10**6, ranks=1, processes=1, kind="fixed",
                            final=final, tensors=[dict(name="w", dtype="F32", stored="F32", shape=[4], offset=0)]))
    (folder / "new").write_bytes(os.urandom(16) + index.encode() + len(index).to_bytes(8, "little") + b"NXMODEL\n")
    (folder / "new").rename(folder / f"{progress}-0.state")

if ending == "goes-on":
    ask("wanted-0-999", "fetching-0-999")
    sys.exit(0 if (folder / "50-0.state").exists() else 78)
save(10)
ask("send", "sending")
group.report(1, loss=float("nan"))
if ending == "is-lost":  # the masters record the first report at once, and the next one only when none follows
    group.note_progress(11, 10)
    group.deliver_reports()
    while not Path("go").exists():
        time.sleep(0.02)
group.note_progress(50, 40)
if ending == "raises":
    raise ValueError("a typo")
if ending in ("is-killed", "is-lost"):
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    group.deliver_reports()
    print("trained", flush=True)
    time.sleep(600)
save(50, final=ending == "succeeds")
sys.exit(ending == "fails")
PY
submit() {
    "$nexus" job submit - "${@:3}" <<<"{name: $1, command: [/usr/bin/python3, rank.py, $1], files: [rank.py],
        resources: {cpu: 0.1}, aggregation: {shards: 1}, stop: {grace: 100ms}, restart: {$2}}"
}
shows() { "$nexus" job show "$1" | grep -E "$2"; }
lacks="progress 50, so the model at 10 lacks at least 40 batches"

killed=$(submit is-killed "attempts: 0")
waits=$(submit fails "attempts: 1, delay: 5m")
expect 1 "warning: job raises-3 has no newer model: .*$lacks; rank 0 has ended .*a typo" submit raises "attempts: 0" --wait
expect 0 "not finite.*metric=loss" "$nexus" job logs raises-3

until_logged 60 trained "$killed"
"$nexus" job stop "$killed" >/dev/null
until_true 60 "job show warns" shows "$killed" "^Warning .*$lacks; rank 0 was killed .*stop.grace"
expect 0 "warning: .*$lacks" "$nexus" job model "$killed" model.safetensors

# The last file of a failed rank is copied, although the job goes on. It may be stopped before the next start.
until_true 60 "the model of a failed rank arrives" shows "$waits" "^Model +progress 50"
"$nexus" job stop "$waits" >/dev/null

output=$(submit succeeds "attempts: 0" --wait 2>&1) || fail "$output"
[[ $output != *warning* ]] || fail "a final model needs no warning: $output"
expect 0 "succeeded" "$nexus" job resume succeeds-4 --wait -- goes-on
expect 0 "^Model +progress 50" "$nexus" job show succeeds-5

# The last report of a worker counts, although no other one follows.
lost=$(submit is-lost "attempts: 0")
until_true 60 "the first progress" shows "$lost" "training is at 11"
touch "$dir/w1/tasks/$lost.0/go"
until_logged 60 trained "$lost"
submit reported "attempts: 0" --wait >/dev/null # so the worker has reported since
supervisor=$(cat "$dir/supervisor.pid")
at_exit "kill -CONT $supervisor"
kill -STOP "$supervisor" # it would start the worker again
kill -KILL "$(pid_of w1)"
until_true 60 "job show warns" shows "$lost" "^Warning .*$lacks; it is recovering"
"$nexus" job stop "$lost" >/dev/null
until_true 60 "it names the worker" shows "$lost" "^Warning .*$lacks; rank 0 has ended .*worker w1"
