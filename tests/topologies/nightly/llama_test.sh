#!/usr/bin/env bash
# The example in docs/examples/llama trains on two machines behind NAT, and its model comes back whole. It runs with FSDP2 on
# the stand-in for a GPU, which is a test double, and with DDP on the processor.
# shellcheck source=tests/topologies/internet.sh
. "$(dirname "$0")/../internet.sh"
python=${TORCH_PYTHON:-/usr/bin/python3} example=$root/docs/examples/llama
"$python" -c 'import accelerate, transformers' 2>/dev/null || { echo "SKIPPED: $python has no Transformers"; exit 77; }
export PATH=${python%/*}:$PATH

add_public server 1
start_master server 198.51.100.1
for number in 1 2; do
    add_router "home$number" "1$number" "192.168.$number"
    add_private "home$number" "w$number" "192.168.$number.10"
    start_worker "w$number" "home$number" --gpus $((number + 1))
done
await_workers w1 w2

# train NAME LOSS: waits for $job, fetches its model, and tests it without Nexus.
train() {
    (nexus_as="admin" until_succeeded 1500 "$job") || fail "$1: $(admin job logs "$job")"
    [ "$(admin job logs "$job" | grep -cE 'has trained [1-9][0-9]* since it started')" = 2 ] || fail "$1: a rank has not trained"
    admin job fetch "$job" "$work/$1"
    "$python" - "$work/$1/rank-0/model" "$2" <<'P' || fail "$1: the model has not learned"
import sys, transformers
model, tokenizer = (kind.from_pretrained(sys.argv[1]) for kind in (transformers.AutoModelForCausalLM, transformers.AutoTokenizer))
tokens = tokenizer("The function returns the value of the expression.", return_tensors="pt").input_ids[:, :-1]
loss = model(tokens, labels=tokens).loss.item()
print("loss", loss)
sys.exit(not loss < float(sys.argv[2]))
P
}

job=$(admin job submit "$example/train.py" --ranks 2:16 --cpu 1 --processes 2 --outputs model -- --width 32 --layers 2 --steps 1200)
train processors 2.8 # 5.6 without training

python=${CONDA_TORCH_PYTHON:-$python} doubles=$root/tests/doubles/torch
export STANDIN_CACHE=${STANDIN_CACHE:-$work}
PYTHONPATH=$doubles "$python" -c 'import sys, build_standin as b; sys.exit(b.find_obstacle() or b.build() and 0)' ||
    { echo "SKIPPED: the stand-in for a GPU cannot work"; exit 77; }
cp "$example/train.py" "$work/"
{
    grep -v '^command:' "$example/job.yaml"
    echo "command: ['$python', -c, 'import standin, train', --width, '16', --layers, '1', --batch, '2', --steps, '150']"
    # shellcheck disable=SC2154  # the library of the topologies sets it
    echo "env: {PYTHONPATH: '$doubles', LD_LIBRARY_PATH: '$build/tests/doubles', STANDIN_CACHE: '$STANDIN_CACHE'}"
} >"$work/job.yaml"
job=$(admin job submit "$work/job.yaml")
train devices 3.6
expect 0 " w2 +3 " admin job show "$job"
