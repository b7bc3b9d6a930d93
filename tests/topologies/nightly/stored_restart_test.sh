#!/usr/bin/env bash
# The state of a restarting worker opens in every later release. A worker that is too old for its masters restarts into
# this release, and keeps its rank.
# shellcheck source=tests/topologies/lib.sh
. "$(dirname "$0")/../lib.sh"
cd "$work"

declare -A pids
at_exit 'kill "${pids[@]}" 2>/dev/null; wait'
start() { # BUILD KIND NODE
    ln -sfn "$1" "installed-$3"
    "$work/installed-$3/nexus" "$2" --config "$dir/$3/$2.yaml" >>"$dir/$3/node.log" 2>&1 &
    pids[$3]=$!
}
stop() { kill "${pids[$1]}"; wait "${pids[$1]}" || fail "$1 has not stopped cleanly"; unset "pids[$1]"; }
cat >count.sh <<'SH'
i=0
until [ -e "$1" ]; do i=$((i + 1)); echo "$i $PASSWORD"; sleep 0.1; done
echo $i >last.txt
SH

for release in ff1c2ee2 6c9be5b2; do
    echo "== $release"
    old=$("$root/tests/releases/build" $release) || exit $(($? == 69 ? 77 : 1))
    "$old/nexus" up --dir "$dir" --port 0 --masters 1 --workers 1 --sites 1 --detach >/dev/null
    "$old/nexus" down >/dev/null
    start "$old" master m1
    start "$old" worker w1
    until_true 60 "the old cluster answers" "$old/nexus" status
    echo swordfish | "$old/nexus" secret set PASSWORD >/dev/null
    job=$("$old/nexus" job submit count.sh "$work/end" --cpu 0.1 --secret PASSWORD --outputs last.txt)
    nexus_as=$old/nexus until_logged 60 '^1 ' "$job"

    stop m1
    start "$build" master m1
    until_true 60 "w1 is refused" expect 0 "lost.*too old" "$nexus" worker list
    ln -sfn "$build" installed-w1
    "$nexus" worker reload "$dir/w1" >/dev/null
    until_true 60 "w1 is active" expect 0 "w1 .*active" "$nexus" worker list

    touch end
    "$nexus" job watch "$job" --timeout 120 >/dev/null || fail "$release: $job fails: $("$nexus" job show "$job")"
    "$nexus" job fetch "$job" counted >/dev/null
    seq -f '%g ***' "$(find counted -name last.txt -exec cat {} +)" | diff - <("$nexus" job logs "$job" --attempt 0) ||
        fail "$release: the rank was restarted, or its output has a gap or the secret"
    stop w1
    stop m1
    rm -r "$dir" counted end
done
