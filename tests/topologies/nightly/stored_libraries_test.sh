#!/usr/bin/env bash
# Trainings that a release has begun with a trainer, or with a quantized layer, go on. They end as those that the release has
# finished. tests/releases/store-libraries has made the archives. FROM_RELEASE=COMMIT tries only that release.
# shellcheck source=tests/topologies/lib.sh
. "$(dirname "$0")/../lib.sh"
# shellcheck source=tests/releases/archive.sh
. "$root/tests/releases/archive.sh"
[ -n "${TORCH_PYTHON:-}" ] || { echo "skipped: TORCH_PYTHON must name a Python with PyTorch 2"; exit 77; }
python_loads_library || { echo "skipped: Python cannot load a sanitized library"; exit 77; }
take_stored_port
use_pinned_python
touch "$work/hurry"

# expect_end JOB RANK WORDS: so many words of its last line equal those of the release. PyTorch may round in another way now.
expect_end() {
    "$nexus" job logs "$1" --rank "$2" >now.txt
    expect 0 '(continues at step|joins after) [1-9]' cat now.txt
    ! grep 'may differ' now.txt || fail "$release: $1 has lost a part of its state"
    grep '^final ' now.txt | cat "said/$1" - | awk -v words="$3" '
        NR == 1 { split($0, then) }
        NR == 2 { for (i = 2; i <= words; i++) differs += ($i - then[i]) ^ 2 > (i <= 3 ? 0 : 1e-7) }
        END { exit differs || NR != 2 }' || fail "$release: $1 should end with $(cat "said/$1"): $(cat now.txt)"
}

for archive in "$root"/tests/releases/${FROM_RELEASE:-*}/libraries.tar.xz; do
    release=$(basename "$(dirname "$archive")")
    echo "$release"
    unpack "$archive"
    # These ranks must find the layout of the quantized layer on the aggregator, or in a checkpoint.
    rm -r cluster/w1/tasks/quantized-moved-*/state-* cluster/w1/aggregators/quantized-elastic-*
    start_cluster --masters 1 >/dev/null
    for file in said/*; do
        job=${file#said/}
        "$nexus" job watch "$job" --timeout 600 >/dev/null || fail "$release: $job fails: $("$nexus" job logs "$job")"
        case $job in
        *-fixed-*) expect_end "$job" 0 5; expect_end "$job" 1 5 ;;
        *-elastic-*) expect_end "$job" 0 3 ;; # only a fixed job promises the same model
        *-moved-*)
            expect 0 'has read the checkpoint' "$nexus" job logs "$job"
            expect 0 '^ *2 final ' uniq -c < <(for rank in 0 1; do "$nexus" job logs "$job" --rank $rank | grep '^final '; done)
            ;;
        esac
    done
    "$nexus" down >/dev/null
done
