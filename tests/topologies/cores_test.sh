#!/usr/bin/env bash
# Tensors keep several threads of each worker and rank busy, and leave the thread for control messages alone.
# It compares processor times, so the load of the machine does not matter.
. "$(dirname "$0")/lib.sh"
if [ "$(nproc)" -lt 2 ] || awk '$1 != "max" && $1 <= $2 { one = 1 } END { exit !one }' /sys/fs/cgroup/cpu.max 2>/dev/null; then
    echo "skipped: this needs two cores"
    exit 77
fi

cat >"$work/job.yaml" <<YAML
name: adder
command: [$build/tests/adder, "1000000", $work/end]
gang: {min: 2}
resources: {cpu: 2}
aggregation: {shards: 4, codec: none, learning_rate: 1, momentum: 0}
YAML

# Prints the name and the milliseconds of each thread of a process.
threads_of() {
    local task name ns
    for task in /proc/"$1"/task/*; do
        read -r name <"$task/comm" && read -r ns _ <"$task/schedstat" && echo "${name#ZMQbg/} $((ns / 1000000))"
    done
}

# share PID NAME MS: two threads with such a name have worked that long, and a tenth as long as the busiest.
share() {
    threads_of "$1" | awk -v name="^$2\$" '$1 ~ name { print $2 }' | sort -rn |
        awk -v least="$3" 'NR == 1 { most = $1 } NR == 2 { shared = $1 >= least && 10 * $1 >= most } END { exit !shared }'
}

control_is_idle() {
    threads_of "$1" | awk '$1 == "IO/0" { control = $2 } $1 ~ /^(IO\/[1-9]|nexus\/tls)/ { data += $2 } END { exit 4 * control >= data }'
}

ranks() { pgrep -f "^$build/tests/adder 1000000 $work/end"; }
has_two_ranks() { [ "$(ranks | wc -l)" = 2 ]; }

# check NAME: the threads of this name encrypt. A rank dials, and so names the thread of each flow. On a worker, libzmq
# gives a flow to the thread with the fewest connections, idle ones included, so both flows of a rank can get the same.
check() {
    local job pid worker workers
    start_cluster --masters 1 --workers 2 --sites 1 >/dev/null
    job=$("$nexus" job submit "$work/job.yaml")
    until_true 60 "two ranks" has_two_ranks
    workers=("$(pid_of w1)" "$(pid_of w2)")
    for pid in $(ranks) "${workers[@]}"; do
        if [[ $1 != IO/* || " ${workers[*]} " != *" $pid "* ]]; then
            until_true 100 "two threads $1 of process $pid that encrypt" share "$pid" "$1" 20
        fi
        until_true 100 "an idle control thread in process $pid" control_is_idle "$pid"
    done
    for worker in w1 w2; do
        until_true 100 "two busy shards on $worker" share "$(pid_of "$worker")" shard 20
    done
    touch "$work/end"
    expect 0 succeeded "$nexus" job watch "$job"
    "$nexus" down --dir "$dir" >/dev/null
    rm "$work/end"
}

NEXUS_TLS_FLOWS=0 check 'IO/[1-9][0-9]*'
if grep -qw aes /proc/cpuinfo; then check nexus/tls; fi
