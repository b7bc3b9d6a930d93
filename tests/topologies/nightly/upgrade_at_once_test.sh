#!/usr/bin/env bash
# A cluster of each release was stopped under load, and starts with today's build. Nothing is lost, and its trainings continue.
# tests/releases/store-running has made the archives. FROM_RELEASE=COMMIT tries only that release.
if [ -z "${FROM_RELEASE:-}" ]; then
    for archive in "$(dirname "$0")"/../../releases/*/running.tar.xz; do
        FROM_RELEASE=$(basename "$(dirname "$archive")") "$0" "$@" || exit
    done
    exit
fi
# shellcheck source=tests/topologies/upgrade.sh
. "$(dirname "$0")/../upgrade.sh"
# shellcheck source=tests/releases/archive.sh
. "$root/tests/releases/archive.sh"
python_loads_library || { echo "skipped: Python cannot load a sanitized library"; exit 77; }
PATH=$build/tests:$PATH

steps_of() { "$nexus" job logs "$1" --rank "$2" | grep '^sample '; } # JOB RANK
# output_of JOB RANK: since the upgrade. A rank restarts once more if its job learns the new release from the other rank.
output_of() { for attempt in 1 2; do "$nexus" job logs "$1" --rank "$2" --attempt $attempt || true; done; }

# expect_position JOB RANK SAMPLE COUNTED: the rank continues at that sample or later, with a model that has counted so many.
# The first step of an elastic rank is void, and has the sample 0.
expect_position() {
    local sample counted
    read -r _ sample _ counted _ < <(steps_of "$1" "$2" | grep -v '^sample 0 ')
    echo "rank $2 of $1 continues at sample $sample, and has counted $counted"
    [[ $sample -ge $3 && $counted -ge $4 ]] || fail "$FROM_RELEASE: $1 begins anew: $("$nexus" job logs "$1" --rank "$2" | head -20)"
}

# expect_same_steps FILE FILE: the first has each step of the second. A training of 0.1.0 continues with another rounding.
expect_same_steps() {
    awk 'NR == FNR { steps[$2] = $0; next }
         { split(steps[$2], calm) }
         $4 != calm[4] || ($6 - calm[6]) ^ 2 > 4e-8 { print $0 ", and without the upgrade: " steps[$2]; exit 1 }' "$@" ||
        fail "$FROM_RELEASE: the training has lost its model, an optimizer or its position"
}

echo "$FROM_RELEASE"
take_stored_port
unpack "$root/tests/releases/$FROM_RELEASE/running.tar.xz"
reached='' fixed='' elastic='' processor=''
# shellcheck source=/dev/null
. said/variables
saved=$reached
[ "$FROM_RELEASE" != de08fde ] || saved=0 # it has saved no aggregators
start_all "$build"

finish_training
for rank in 0 1; do
    read -r _ checkpoint _ continued _ < <("$nexus" job logs "$job" --rank $rank | xargs)
    # A rank reports a version after its own checkpoint. The other rank may still have the one before.
    [[ $checkpoint -ge $((reached - 10)) && $continued -ge $saved ]] ||
        fail "$FROM_RELEASE: $job had reached version $reached: $("$nexus" job logs "$job")"
done
if [ -n "$fixed" ]; then
    bits=$(sed -n 's/^hash //p' said/calm.0)
    [[ $FROM_RELEASE != 7317fe0 && $(uname -m) = "$processor" ]] || bits='' # with another rounding
    expect_one_model "$fixed" "$bits"
    for rank in 0 1; do
        [ "$FROM_RELEASE" != 7317fe0 ] || expect 0 'has converted its state' cat <(output_of "$fixed" $rank)
        expect_position "$fixed" $rank 8 8 # it repeats the steps since its snapshot
        expect_same_steps <(grep '^sample ' said/calm.$rank) <(steps_of "$fixed" $rank)
    done
fi
if [ -n "$elastic" ]; then
    expect_one_model "$elastic"
    expect_position "$elastic" 0 1 40 # it repeats the batches that were open at its checkpoint
    expect 0 'joins after ([4-9][0-9]|[0-9]{3,}) batches' "$nexus" job logs "$elastic" --rank 0
fi
for file in said/*.output; do
    "$nexus" job logs "$(basename "$file" .output)" --rank 0 | diff "$file" - || fail "$FROM_RELEASE: $file differs"
done
check_command "$nexus" upgraded "$job"
check_ledger "$build"
