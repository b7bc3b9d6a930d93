#!/usr/bin/env bash
# Two homes behind NAT have two workers each. In each round, one sum leaves a home and one result enters it, whether the
# aggregators are in one of the homes or on a public worker.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/internet.sh"

floats=250000
add_public server 1
add_public hub 2
for n in 1 2; do
    add_router "home$n" "1$n" 192.168.1
    add_private "home$n" "a$n" 192.168.1.10
    add_private "home$n" "b$n" 192.168.1.11
done
start_master server 198.51.100.1
for name in a1 b1 a2 b2; do start_worker "$name" "home${name:1}"; done
await_workers a1 b1 a2 b2

# Prints the step, and the bytes that each home has sent and received, while no rank runs.
count() {
    local ranks
    mapfile -t ranks < <(cut -d ' ' -f 2 "$work"/steps/* | sort -u)
    kill -STOP "${ranks[@]}"
    echo "$(steps) $(sed -n 's/^ *to-home[12]://p' /proc/net/dev | awk '{ printf "%s %s ", $1, $9 }')"
    kill -CONT "${ranks[@]}"
}
# A step may be partly counted, and packets have headers. Without the sums of sites it would be 200 %.
expect_one_sum() {
    local before after i percent
    rm -f "$work"/steps/*
    start_training 4 $floats
    until_true 90 "the first steps" has_steps 5
    read -ra before < <(count)
    until_true 90 "more steps" has_steps $((before[0] + 20))
    read -ra after < <(count)
    for i in 1 2 3 4; do
        percent=$((100 * (after[i] - before[i]) / (after[0] - before[0]) / (4 * floats)))
        echo "$1: counter $i has $percent % of a tensor for each step"
        ((percent >= 85 && percent <= 140)) || fail "that is not one sum: $(admin job show "$job")"
    done
    expect_same_processes
    admin job stop "$job" >/dev/null
    admin job watch "$job" >/dev/null || true
}

expect_one_sum "aggregators in a home"
start_worker hub cloud --cpu 0.5
await_workers hub
expect_one_sum "a public worker"
