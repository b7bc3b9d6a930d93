#!/usr/bin/env bash
# The PyTorch script of docs/examples/torchrun trains on four ranks over two workers, beside another job with
# this launch. A rank is killed: all ranks of its job start again, with one restart count and another port.
#   torchrun_test.sh BUILD [torch2]
. "$(dirname "$0")/lib.sh"
python=/usr/bin/python3
if [ "${2:-}" = torch2 ]; then python=$("$root/tests/torch2" -c 'import sys; print(sys.executable)'); fi
PATH=$(dirname "$python"):$PATH # for torchrun
$python -c 'import torch' 2>/dev/null || { echo "SKIPPED: $python has no torch (python3-torch)"; exit 77; }
[ -e /usr/share/datasets/fashion-mnist ] || { echo "SKIPPED: no dataset-fashion-mnist"; exit 77; }
start_cluster --masters 1 --workers 2 --sites 1 --cpu 4

# job NAME COMMAND [RANKS]: submits a job, by default of four ranks.
job() {
    printf 'name: %s\ncommand: [%s]\nlaunch: torchrun\ngang: {min: %s}\nrestart: {attempts: 1, delay: 100ms}\n' \
        "$1" "$2" "${3:-4}" >"$work/$1.yaml"
    "$nexus" job submit "$work/$1.yaml"
}
script=$root/docs/examples/torchrun/train.py
# On PyTorch 2, a thread of gloo can abort the process while the interpreter ends.
cat >"$work/run.py" <<PYTHON
import gc, os, runpy, time
gc.set_threshold(100_000)  # the import of PyTorch would spend 40 % of its time in the collector
runpy.run_path("$script", run_name="__main__")
while not os.path.exists("$work/end"):  # a slow test must still find the ranks
    time.sleep(0.2)
os._exit(0)
PYTHON
killed=$(job killed "$python, $work/run.py, '3'")
other=$(job other "sh, -c, 'until [ -e $work/end ]; do sleep 0.5; done'")

# variable ID NAME: the values that the processes of this job have, each once.
processes() {
    grep -lzx "NEXUS_JOB_ID=$1" /proc/[0-9]*/environ 2>/dev/null | xargs -r grep -lz "^NEXUS_TASK_FILE=$dir/" 2>/dev/null |
        cut -d/ -f3
}
variable() {
    for pid in $(processes "$1"); do tr '\0' '\n' <"/proc/$pid/environ" | sed -n "s/^$2=//p"; done | sort -u | xargs
}
until_logged 120 "epoch 0: test accuracy [78]" "$killed"
[ "$(variable "$killed" RANK)" = "0 1 2 3" ] || fail "ranks: $(variable "$killed" RANK)"
[ "$(variable "$killed" LOCAL_RANK)" = "0 1" ] || fail "local ranks: $(variable "$killed" LOCAL_RANK)"
[ "$(variable "$killed" TORCHELASTIC_RESTART_COUNT)" = 0 ] || fail "it was restarted before the test"
port=$(variable "$killed" MASTER_PORT)
until_true 60 "$other runs" expect 0 '^[0-9]+$' variable "$other" MASTER_PORT
[ "$port" != "$(variable "$other" MASTER_PORT)" ] || fail "both jobs use the port $port"

for pid in $(processes "$killed"); do
    if grep -qzx "RANK=2" "/proc/$pid/environ"; then kill -9 "$pid"; break; fi
done
restarted() { [ "$(variable "$killed" RANK)/$(variable "$killed" TORCHELASTIC_RESTART_COUNT)" = "0 1 2 3/1" ]; }
until_true 60 "all ranks of $killed have started again" restarted
[ "$(variable "$killed" MASTER_PORT)" != "$port" ] || fail "the restarted ranks use the old port"
"$nexus" job show "$other" --json | grep '"attempt": *[1-9]' && fail "$other was restarted, too"

touch "$work/end"
for id in "$killed" "$other"; do until_succeeded 300 "$id"; done
expect 0 "epoch 2: test accuracy 8" "$nexus" job logs "$killed"

# torchrun itself as the command: each rank is an agent, which starts processes of its own.
agents=$(job agents "torchrun, --nproc_per_node=1, $script, '1'" 2)
until_succeeded 120 "$agents"
expect 0 "epoch 0: test accuracy [78]" "$nexus" job logs "$agents"

# An exception of the program is shown with the job.
cat >"$work/raise.py" <<'PYTHON'
from torch.distributed.elastic.multiprocessing.errors import record
@record
def main():
    raise ValueError("no data in /data")
main()
PYTHON
raised=$(job raised "$python, $work/raise.py" 1)
until_ended 120 "$raised" failed
expect 0 "exited with code 1: ValueError: no data in /data" "$nexus" job show "$raised"
