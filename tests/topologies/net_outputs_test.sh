#!/usr/bin/env bash
# A home is cut off while it sends the outputs of a rank that has succeeded. That rank could not run again without
# the others, so the job waits, although another worker has room.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/internet.sh"
. "$(dirname "$0")/tunnels.sh"

add_public server 1
add_two_homes
start_master server 198.51.100.1
start_worker w1 home1
start_worker w2 home2
await_workers w1 w2
cat >"$work/train.py" <<'PYTHON'
import array, os, pathlib, nexus
group = nexus.join()
group.all_reduce(array.array("f", [1]), step=1)
pathlib.Path("model").write_bytes(os.urandom(4 << 20))
PYTHON
at home2 tc qdisc add dev wan root tbf rate 200kbit burst 16k limit 32k
printf '%s\n' "name: training" "command: [/usr/bin/python3, $work/train.py]" "gang: {min: 2}" "resources: {cpu: 1}" \
    "aggregation: {shards: 1}" "outputs: [model]" >"$work/training.yaml"
job=$(admin job submit "$work/training.yaml")
shows() { admin job show "$job" | grep -E "$1"; }
until_true 60 "the first rank" shows "succeeded +0 +0 +w1"
until_true 60 "the upload" shows "running +0 +0 +w2 .*sends its outputs"

cut_off home2
until_true 90 "the reason" shows "recovering \(WorkerLost: worker w2.*waits for its outputs"
at home2 tc qdisc del dev wan root
sleep 2
mend home2
expect 0 succeeded admin job watch "$job"
expect 0 "succeeded +0 +0 +w2" admin job show "$job"
cd "$work" || exit
expect 0 "2 files, 8.00? MiB" admin job fetch "$job"
