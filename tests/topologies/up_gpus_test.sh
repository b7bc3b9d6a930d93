#!/usr/bin/env bash
# nexus up on a machine with eight GPUs, which are test doubles: each is offered once, and a job that forgets them is told.
. "$(dirname "$0")/lib.sh"
export LD_LIBRARY_PATH=$build/tests/doubles NEXUS_TEST_GPUS=$work/gpus
unset CUDA_VISIBLE_DEVICES
echo ok ok ok ok ok ok ok ok >"$work/gpus"
start_cluster --masters 1 --sites 2 >/dev/null
until_true 60 "w1 offers the GPUs" expect 0 "16 cores, .* 8 GPUs" "$nexus" worker show w1

# submit COMMAND FIELDS: prints the job's id.
submit() { printf 'name: job\ncommand: %s\n%b\n' "$1" "$2" | "$nexus" job submit -; }
# seen RANKS GPUS: prints the GPUs of all ranks.
seen() {
    job=$(submit '[printenv, CUDA_VISIBLE_DEVICES]' "gang: {min: $1}\nresources: {gpus: $2}")
    until_succeeded 60 "$job"
    for rank in $(seq 0 $(($1 - 1))); do "$nexus" job logs "$job" --rank "$rank"; done | sort | xargs
}
got=$(seen 1 8); [ "$got" = 0,1,2,3,4,5,6,7 ] || fail "one rank: $got"
got=$(seen 8 1); [ "$got" = "0 1 2 3 4 5 6 7" ] || fail "eight ranks: $got"
expect 0 "2 cores, .* 0 GPUs" "$nexus" worker show w2

# A worker knows PyTorch by the name of its library. The rank on another worker is told, too.
cp /bin/sh "$work/libtorch_cpu.so"
waits="-c, 'until [ -e $work/end ]; do sleep 0.1; done'"
other=$(submit "[sh, $waits]" "")
torch=$(submit "[$work/libtorch_cpu.so, $waits]" "gang: {min: 2}\nplacement: spread")
for rank in 0 1; do
    until_logged 60 '^\[nexus: this rank .* --gpus 1' "$torch" --rank $rank
done
touch "$work/end"
for job in "$torch" "$other"; do until_succeeded 60 "$job"; done
expect 0 "w[2-4]" "$nexus" job show "$torch"
expect 0 "^Note +rank 0 runs PyTorch without a GPU" "$nexus" job show "$torch"
said=$("$nexus" job show "$other" && "$nexus" job logs "$other")
[[ $said != *--gpus* ]] || fail "a job without PyTorch is told of GPUs: $said"

# With --workers, they divide the GPUs.
"$nexus" down --dir "$dir" >/dev/null && rm -r "$dir"
start_cluster --masters 1 --workers 3 >/dev/null
for offer in "w1 6 3" "w2 6 3" "w3 4 2"; do
    read -r worker cores gpus <<<"$offer"
    until_true 60 "$worker offers its GPUs" expect 0 "$cores cores, .* $gpus GPUs" "$nexus" worker show "$worker"
done
got=$(seen 8 1); [ "$got" = "0 1 2 3 4 5 6 7" ] || fail "eight ranks on three workers: $got"
