#!/usr/bin/env bash
# A working cluster of each release is stopped, and starts with today's build. Nothing is lost, and its trainings continue.
# FROM_RELEASE=COMMIT tries only that release.
if [ -z "${FROM_RELEASE:-}" ]; then
    for archive in "$(dirname "$0")"/../../releases/*/cluster.tar.xz; do
        FROM_RELEASE=$(basename "$(dirname "$archive")") "$0" "$@" || exit
    done
    exit
fi
# shellcheck source=tests/topologies/upgrade.sh
. "$(dirname "$0")/../upgrade.sh"
has() { grep -qE "^$1: (.* )?$2( |\$)" "$root/tests/releases/$FROM_RELEASE/interface.txt"; }

steps_of() { "$nexus" job logs "$1" --rank "$2" | grep '^sample '; } # JOB RANK

# expect_position JOB RANK SAMPLE COUNTED: the rank continues at that sample or later, with a model that has counted so many.
# The first step of an elastic rank is void, and has the sample 0.
expect_position() {
    local sample counted
    read -r _ sample _ counted _ < <(steps_of "$1" "$2" | grep -v '^sample 0 ')
    echo "rank $2 of $1 continues at sample $sample, and has counted $counted"
    [[ $sample -ge $3 && $counted -ge $4 ]] || fail "$FROM_RELEASE: $1 begins anew: $("$nexus" job logs "$1" --rank "$2" | head -20)"
}

# The name of an elastic job's checkpoint begins with its batches.
has_checkpoint() { find "$dir"/w?/tasks/"$1".* -name '*.state' -printf '%f\n' | awk -v least="$2" '$1 + 0 >= least { found = 1 } END { exit !found }'; }

# expect_same_steps FILE FILE: the first has each step of the second. A training of 0.1.0 continues with another rounding.
expect_same_steps() {
    awk 'NR == FNR { steps[$2] = $0; next }
         { split(steps[$2], calm) }
         $4 != calm[4] || ($6 - calm[6]) ^ 2 > 4e-8 { print $0 ", and without the upgrade: " steps[$2]; exit 1 }' "$@" ||
        fail "$FROM_RELEASE: the training has lost its model, an optimizer or its position"
}

echo "$FROM_RELEASE"
start_release "$FROM_RELEASE"
nexus=$old/nexus # today's command does not serve masters of every release
fixed='' elastic=''
if has nexus.torch diloco && python_loads_library; then
    calm=$(learn_fixed /)
    await_job "$calm"
    # It waits in the middle of a cycle. If only one rank of 0.2.0 has reached an exchange, the other one's cycle can be lost.
    fixed=$(learn_fixed "$work/hurry" 52)
    if has job_spec.gang elastic; then elastic=$(learn_elastic "$work/hurry"); fi
fi
start_load
until_true 120 "two checkpoints" has_passed 10
for training in $fixed $elastic; do
    for rank in 0 1; do until_true 120 "rank $rank of $training trains" has_counted "$training" $rank 48; done
done
for rank in ${fixed:+0 1}; do until_true 120 "rank $rank of $fixed waits" expect 0 "^sample $((52 + rank)) " steps_of "$fixed" "$rank"; done
[ -z "$elastic" ] || until_true 240 "a checkpoint of $elastic" has_checkpoint "$elastic" 40
reached=$(version)
ended=$("$nexus" job list --json --phase succeeded | grep -oE '"id": ?"[a-z]+-[0-9]+"' | cut -d'"' -f4)
for id in $ended; do "$nexus" job logs "$id" --rank 0 >"$id.log"; done

# This is the order of the manual. Masters that see their workers stop give all ranks to the first worker that returns.
stop "${masters[@]}"
stop_writer
stop "${workers[@]}"
nexus=$build/nexus
# The first release has saved no aggregators, and its programs must be compiled again.
saved=$reached
if [ "$FROM_RELEASE" = de08fde ]; then
    saved=0
    compile_rank "$build"
fi
start_all "$build"

finish_training
for rank in 0 1; do
    read -r _ checkpoint _ continued _ < <("$nexus" job logs "$job" --rank $rank | xargs)
    # A rank reports a version after its own checkpoint. The other rank may still have the one before.
    [[ $checkpoint -ge $((reached - 10)) && $continued -ge $saved ]] ||
        fail "$FROM_RELEASE: $job had reached version $reached: $("$nexus" job logs "$job")"
done
if [ -n "$fixed" ]; then
    if [ "$FROM_RELEASE" = 7317fe0 ]; then expect_one_model "$fixed"; else expect_one_model "$fixed" "$(last_word "$calm" 0 hash 2)"; fi
    for rank in 0 1; do
        expect_position "$fixed" $rank 8 8 # it repeats the steps since its snapshot
        expect_same_steps <(steps_of "$calm" $rank) <(steps_of "$fixed" $rank)
    done
fi
if [ -n "$elastic" ]; then
    expect_one_model "$elastic"
    expect_position "$elastic" 0 1 40 # it repeats the batches that were open at its checkpoint
    expect 0 'joins after ([4-9][0-9]|[0-9]{3,}) batches' "$nexus" job logs "$elastic" --rank 0
fi
for id in ${ended:?}; do "$nexus" job logs "$id" --rank 0 | diff "$id.log" - || fail "$FROM_RELEASE: the output of $id differs"; done
check_command "$nexus" upgraded "$job"
check_ledger "$build"
