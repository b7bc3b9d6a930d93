#!/usr/bin/env bash
# A cluster of the last release is upgraded node by node. Its workers restart into the new program, and keep their ranks.
# shellcheck source=tests/topologies/upgrade.sh
. "$(dirname "$0")/upgrade.sh"
start_release "${FROM_RELEASE:-6c9be5b2}" 2
echo swordfish | "$old/nexus" secret set PASSWORD >/dev/null
job_options=(--secret PASSWORD)
start_load

# These ranks print and write through the whole upgrade.
cat >count.sh <<'SH'
echo "$PASSWORD" | tr a-z A-Z >first.txt
i=0
until [ -e "$1" ]; do i=$((i + 1)); echo "$i $PASSWORD"; sleep 0.1; done
echo $i >last.txt
SH
counter=$("$old/nexus" job submit count.sh "$work/end" --ranks 2 --cpu 0.1 --secret PASSWORD --outputs '*.txt')
for rank in 0 1; do until_true 60 "rank $rank counts" expect 0 '^1 ' "$old/nexus" job logs "$counter" --rank $rank; done

upgrade_masters
today=$("$nexus" version | cut -d' ' -f2)
for worker in "${workers[@]}"; do
    install_build "$build" "$worker"
    expect 0 "has restarted with version $today .*has kept 2 ranks" "$nexus" worker restart "$worker"
    check "$worker"
done
expect_first_attempts "$job"

touch end
"$nexus" job watch "$counter" --timeout 120 >/dev/null || fail "$counter fails: $("$nexus" job show "$counter")"
expect_first_attempts "$counter"
for command in "$old/nexus" "$nexus"; do
    rm -rf counted
    "$command" job fetch "$counter" counted >/dev/null
    for rank in 0 1; do
        expect 0 '^SWORDFISH$' cat counted/rank-$rank/first.txt
        seq -f '%g ***' "$(cat counted/rank-$rank/last.txt)" | diff - <("$command" job logs "$counter" --rank $rank) ||
            fail "$command: the output of rank $rank has a gap, a repetition or the secret"
    done
done

# The rank that moves loads the new library, and continues from a checkpoint that the old one has written.
drain w1
finish_load 1
