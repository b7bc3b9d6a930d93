#!/usr/bin/env bash
# Trains train.py as an elastic job across three sites behind NAT, while workers leave and join. The sites are network
# namespaces on this machine, so it needs no root and reaches no real network. It takes some minutes.
#
#   docs/examples/language-model/three-sites.sh build/dev
#
# Ranks use the Python that TORCH_PYTHON names, or Debian's. Exit code 77: this machine lacks something.
# shellcheck disable=SC1091,SC2154
example=$(cd "$(dirname "$0")" && pwd)
python=${TORCH_PYTHON:-/usr/bin/python3}
[ -x "${1:-}/nexus" ] || { echo "usage: $0 BUILD, where BUILD is a build directory such as build/dev" >&2; exit 64; }
"$python" -c 'import torch' 2>/dev/null || { echo "$python has no PyTorch: set TORCH_PYTHON" >&2; exit 77; }
[ -d /usr/share/doc/python3.11/html/_sources ] || { echo "the text is missing: install python3.11-doc" >&2; exit 77; }
. "$example/../../../tests/topologies/internet.sh"
PATH=$(dirname "$python"):$PATH
export OMP_NUM_THREADS=1
cd "$work" || exit

LOSS_MAX=1.7 # untrained: 5.5; after the 500 batches below: 2.5
say() { printf '%3d s  %s\n' $SECONDS "$*"; }

# ---- how long the training is: it must outlast the comings and goings, also on a fast machine

say "Training alone for 500 batches, to measure this machine"
PYTHONPATH=$build/python "$python" "$example/train.py" --samples 4000 |
    while read -r line; do echo "$(date +%s%3N) $line"; done >alone.txt
batch_us=$(awk '$3 == "100:" { begin = $1 } $3 == "500:" { print int(($1 - begin) * 1000 / 400) }' alone.txt)
cores=$(nproc)
batches=$((150000000 * (cores < 4 ? cores : 4) / batch_us))
batches=$((batches < 16000 ? 16000 : batches))
epochs=$((batches / 40000 + 2)) # the text has 40,000 batches
samples=$((8 * (batches / epochs)))
batches=$((epochs * samples / 8))
say "A batch takes $((batch_us / 1000)) ms, and the test loss is $(awk 'END { print $NF }' alone.txt)"

# ---- the network

add_public server 1
drop_new server input tcp dport != 7443
number=11
for site in home office lab; do
    add_router $site $((number++)) 192.168.1
    for n in 1 2; do add_private $site $site$n 192.168.1.1$n; done
done
say "The master has one open port. The sites home, office and lab are behind NAT, with the same private addresses"
for link in "home 20" "office 50" "lab 100"; do
    read -r site mbit <<<"$link"
    at "$site" tc qdisc add dev wan root tbf rate "${mbit}mbit" burst 64k latency 100ms 2>/dev/null || break
    say "The uplink of $site carries $mbit Mbit/s"
done
start_master server 198.51.100.1

# ---- the story

detail() { admin job show "$job" --json | "$python" -c "import json, sys; d = json.load(sys.stdin); print($1)"; }
give_up() {
    admin job show "$job"
    admin job logs "$job" | grep -v ' step [0-9]' | tail -40
    fail "$*"
}
# await WHAT CONDITION: waits until this Python expression about the job is true, and tells how far the training is.
told=0
await() {
    local end=$((SECONDS + 1200)) state
    while state=$(detail "'done' if $2 else d['job']['phase']"); [ "$state" != "done" ]; do
        [[ ! $state =~ succeeded|failed|cancelled|timed_out ]] || give_up "the job has ended before $1"
        [ $SECONDS -lt $end ] || give_up "waited in vain until $1"
        if [ $SECONDS -ge $((told + 20)) ]; then
            told=$SECONDS
            say "  $(detail "100 * d['membership']['batches'] // $batches") %: $(admin job top "$job" | sed -n 1p)"
        fi
        sleep 2
    done
}
await_training() {
    await "$1 trains" "any(s['worker'] == '$1' and s['batches_per_s'] for s in d['membership']['shares'])"
    trainers+=("$1")
}
await_leaving() {
    await "$1 has left" "not any(s['worker'] == '$1' and s['running'] for s in d['membership']['shares'])"
}
declare -A pids
trainers=()
switch_on() {
    say "Starting the worker $1"
    start_worker "$1" "${1%[0-9]}"
    pids[$1]=$!
    await_workers "$1"
}

switch_on home1
switch_on office1
submit=(job submit "$example/train.py" --ranks 2:8 --cpu 1 --env OMP_NUM_THREADS=1)
say "nexus job submit train.py --ranks 2:8 -- --samples $samples --epochs $epochs"
job=$(admin "${submit[@]}" --json -- --samples $samples --epochs $epochs | field id)
admin events --follow --name "$job" --topic rank --json | "$python" -uc '
import json, sys
for line in sys.stdin:
    print("rank {rank} {state}: {message}".format(**json.loads(line)))' |
    while read -r line; do say "  $line"; done &
disown
await_training home1
await_training office1

switch_on lab1
await_training lab1

say "kill -9 of the worker office1"
kill -9 "${pids[office1]}"
switch_on office2
await_leaving office1
await_training office2

say "nexus worker drain home1"
admin worker drain home1 >/dev/null
await_leaving home1
switch_on home2
await_training home2

await "it has succeeded" "d['job']['phase'] == 'succeeded'"

# ---- the result

echo
admin job top "$job" | sed -n '/^Shares/,/^$/p'
trained=$(detail "d['membership']['batches']")
loss=$(admin job logs "$job" --rank 0 | awk -v last="epoch $epochs: test loss" 'index($0, last) { print $NF }')
say "${trainers[*]} have trained $trained batches for a training of $batches. The test loss is ${loss:-missing}"
[[ $loss =~ ^[0-9.]+$ ]] && awk "BEGIN { exit !($loss < $LOSS_MAX) }" || give_up "the loss is not below $LOSS_MAX"
# A killed rank has not reported its last seconds.
((trained > batches * 90 / 100 && trained < batches * 110 / 100)) || give_up "batches were skipped or repeated"
