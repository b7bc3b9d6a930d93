#!/usr/bin/env bash
# Today's cluster serves the command and the Python client of each release, and jobs whose ranks all have its library and its
# package. These ranks go on when their workers get new keys. The programs of de08fde cannot talk to later nodes.
# shellcheck source=tests/topologies/upgrade.sh
. "$(dirname "$0")/../upgrade.sh"
PATH=$root/tests/releases:$work/bin:$PATH
mkdir bin
start_cluster --masters 3 --workers ${#workers[@]} --sites 1 >/dev/null

for archive in "$root"/tests/releases/*/cluster.tar.xz; do
    release=$(basename "$(dirname "$archive")")
    [ "$release" != de08fde ] || continue
    echo "$release"
    old=$("$root/tests/releases/build" "$release") || exit $(($? == 69 ? 77 : 1))
    number=$("$old/nexus" version | cut -d' ' -f2)
    rank_python=$old/python
    cc "$root/tests/topologies/release_rank.c" -o bin/release_rank -I"$old/include" -L"$old" -lnexus -Wl,--disable-new-dtags,-rpath,"$old"
    rm -f hurry acknowledged

    calm=$(learn_fixed /)
    await_job "$calm"
    fixed=$(learn_fixed "$work/hurry")
    trainings=("$fixed")
    [ "$release" = 7317fe0 ] || trainings+=("$(learn_elastic "$work/hurry")")
    start_load
    for training in "${trainings[@]}"; do until_true 120 "$training trains" has_counted "$training" 1 8; done

    before=$(version) || before=0
    expect 0 "has a new key" "$nexus" worker rotate --all --timeout 60
    until_true 120 "$job goes on" has_passed "$before"
    check_command "$old/nexus" "$release" "$job"

    finish_training
    expect_one_model "$fixed" "$(last_word "$calm" 0 hash 2)"
    for training in "${trainings[@]}"; do
        expect_one_model "$training"
        for rank in 0 1; do expect 0 "package $number library $number\$" "$nexus" job logs "$training" --rank $rank; done
    done
    for id in "$job" "${trainings[@]}"; do expect 0 '^0 0$' attempts "$id"; done
    stop_writer
    check_ledger "$old"

    [ "$release" != 7317fe0 ] || continue
    programs=$root/tests/releases/ff1c2ee2/programs
    for name in arrays backend ddp; do
        id=$("$old/nexus" job submit "$programs/$name.py" --ranks 2 --cpu 0.1 --env PYTHONDONTWRITEBYTECODE=1 \
            --env PATH=/usr/bin:/bin --env "PYTHONPATH=$rank_python")
        await_job "$id"
        "$old/nexus" job logs "$id" --rank 0 | grep -v '^nexus: ' |
            diff - <(awk -v name="$name" '$1 == "==" { found = $2 == name; next } found' "$programs/results.txt") ||
            fail "$release: $name.py has other results"
    done
done
