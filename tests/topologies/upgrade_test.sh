#!/usr/bin/env bash
# A cluster of the last release is upgraded node by node, as docs/operate/upgrades.md says. Its workers restart into the new
# program, and keep their ranks. After the last one, the ranks of each training restart together with the new library.
# shellcheck source=tests/topologies/upgrade.sh
. "$(dirname "$0")/upgrade.sh"

expect_first_attempts() { expect 0 '^0( 0)*$' attempts "$1"; }
leads() { [ "$(leader)" = "$1" ] || { "$nexus" master transfer --to "$1"; false; }; }

# check MOMENT: the trainings go on, and each command can submit a job, read its output, and fetch what it has written.
check() {
    local command before training rank
    local -A counts
    before=$(version) || before=0
    for training in "${trainings[@]}"; do counts[$training]=$(counted "$training" 0); done
    for command in "$old/nexus" "$nexus"; do check_command "$command" "$1" "$job" --secret PASSWORD; done
    until_true 120 "$1: the training goes on" has_passed "$before"
    # A rank counts at most four samples in a cycle. The others come from an exchange.
    for training in "${trainings[@]}"; do
        for rank in 0 1; do
            until_true 120 "$1: $training goes on" has_counted "$training" $rank $((counts[$training] + 5))
        done
    done
    echo "$1: the training is at version $(version) after $SECONDS s"
}

# expect_release JOB RANK BUILD: the rank's present attempt has the package and the library of that build.
expect_release() {
    local number
    number=$("$3/nexus" version | cut -d' ' -f2)
    until_logged 120 "package $number library $number\$" "$1" --rank "$2"
}

start_release e96d66c0
echo swordfish | "$old/nexus" secret set PASSWORD >/dev/null
trainings=()
if python_loads_library; then
    calm=$(learn_fixed /)
    fixed=$(learn_fixed "$work/learned")
    elastic=$(learn_elastic "$work/learned")
    trainings=("$fixed" "$elastic")
    await_job "$calm"
    for training in "${trainings[@]}"; do
        for rank in 0 1; do until_true 120 "rank $rank of $training trains" has_counted "$training" $rank 1; done
    done
fi
start_load
check before
read_back "$build"

# These ranks print and write through the whole upgrade.
cat >count.sh <<'SH'
echo "$PASSWORD" | tr a-z A-Z >first.txt
i=0
until [ -e "$1" ]; do i=$((i + 1)); echo "$i $PASSWORD"; sleep 0.1; done
echo $i >last.txt
SH
counter=$("$old/nexus" job submit count.sh "$work/end" --ranks 2 --cpu 0.1 --secret PASSWORD --outputs '*.txt')
for rank in 0 1; do nexus_as=$old/nexus until_logged 60 '^1 ' "$counter" --rank $rank; done

for master in "${masters[@]}"; do
    stop "$master"
    install_build "$build" "$master"
    start master "$master"
    until_true 60 "$master answers" "$nexus" kv put "upgraded/$master" yes --endpoint "$(endpoint "$master")"
    # Masters of both releases lead while they are mixed.
    for leader in m3 m1; do
        until_true 60 "$leader leads" leads $leader
        check "$master-$leader"
        [ "$master" != m3 ] || break
    done
done

today=$("$nexus" version | cut -d' ' -f2)
for worker in "${workers[@]}"; do
    for running in "$job" "${trainings[@]}"; do expect_first_attempts "$running"; done
    install_build "$build" "$worker"
    expect 0 "has restarted with version $today .*has kept $((2 + ${#trainings[@]})) ranks" "$nexus" worker restart "$worker"
    [ "$worker" = "${workers[-1]}" ] || check "$worker"
done
for running in "$job" "${trainings[@]}"; do
    until_true 120 "both ranks of $running restart" expect 0 '^1 1$' attempts "$running"
    expect 0 'all workers of the job have Nexus 0\.[0-9]+, so its ranks save' "$nexus" events --name "$running" --tail 1000
done

touch end
await_job "$counter"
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

if python_loads_library; then
    for training in "${trainings[@]}"; do
        for rank in 0 1; do expect_release "$training" $rank "$build"; done
    done
    touch learned
    expect_one_model "$fixed" "$(last_word "$calm" 0 hash 2)"
    expect_one_model "$elastic"
    for training in "${trainings[@]}"; do
        expect 0 '^1 1$' attempts "$training"
        expect 1 '^0$' grep -cE '"failures": ?[1-9]' < <("$nexus" job show "$training" --json | tr , '\n')
    done
    for rank in 0 1; do expect 0 'continues at step [1-9]' "$nexus" job logs "$fixed" --rank $rank; done
fi

# The rank that moves continues from a checkpoint of the old library, or from a later one.
"$nexus" worker drain w1 >/dev/null
until_true 120 "w1 is empty" expect 0 '0 ranks, 0 aggregators' "$nexus" worker show w1
finish_training
expect 0 "checkpoint [1-9][0-9]* version [1-9][0-9]* hash" xargs < <(for rank in 0 1; do "$nexus" job logs "$job" --rank $rank; done)
stop_writer
check_ledger "$old"
