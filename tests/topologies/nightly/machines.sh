# shellcheck shell=bash disable=SC2154
# What the tests of the portable build share: a cluster whose master is that build, Slurm, and the recipes of the manual.
# Source it in place of internet.sh. tests/run prepares what it needs. Sets $line and $nexus.
portable=$(dirname "${BASH_SOURCE[0]}")/../../../build/portable
if [ "$(id -u)" != 0 ] || ! command -v sbatch >/dev/null || ! compgen -G "$portable/nexus-*-x86_64.tar.gz" >/dev/null; then
    echo "skipped: needs root, cmake/packages machines, and cmake/portable/build"
    exit 77
fi
portable=$(realpath "$portable")
# shellcheck source=tests/topologies/internet.sh
INTERNET_USERS=yes . "$(dirname "${BASH_SOURCE[0]}")/../internet.sh"
chmod 755 "$work"
build=$work/master
mkdir "$build"
tar -xf "$portable"/nexus-*-x86_64.tar.gz -C "$build" --strip-components=1
# shellcheck source=tests/topologies/printed.sh
. "$root/tests/topologies/printed.sh"

add_public server 1
new_cluster server 198.51.100.1
line=$(grep -o 'sh -c .*' "$dir/server/node.log")

# recipe HEADING: prints the first block of code below it, for a small machine without GPUs.
recipe() {
    local text
    text=$(sed -n "/^## $1/,/^\`\`\`\$/p" "$root/docs/operate/recipes.md" | sed '1,/^```/d; $d' |
        sed -E 's/ --gpus=1|, gpus: 1//; s/(cpus-per-task=|cpu: )8/\11/; s/32G/1G/')
    printf '%s\n' "${text/exec LINE/exec "$line"}"
}

# start_slurm MACHINE: munged, slurmctld and slurmd on its loopback, with four cores.
start_slurm() {
    local folder=$work/slurm host
    host=$(hostname -s)
    mkdir "$folder"
    export SLURM_CONF=$folder/slurm.conf
    printf '%s\n' ClusterName=test "SlurmctldHost=$host(127.0.0.1)" SlurmUser=root "AuthInfo=socket=$folder/munge" \
        "StateSaveLocation=$folder/state" "SlurmdSpoolDir=$folder/spool" MailProg=/bin/true MpiDefault=none \
        ProctrackType=proctrack/linuxproc TaskPlugin=task/none SelectType=select/cons_tres SlurmdParameters=config_overrides \
        "NodeName=$host NodeAddr=127.0.0.1 CPUs=4 RealMemory=8192" "PartitionName=all Nodes=ALL Default=YES" >"$SLURM_CONF"
    add_name "$host" 127.0.0.1
    (umask 077 && head -c 128 /dev/urandom >"$folder/key")
    start_at "$1" munge munged --foreground --force --key-file="$folder/key" --socket="$folder/munge" \
        --pid-file="$folder/pid" --seed-file="$folder/seed"
    until_true 30 munged test -e "$folder/munge"
    start_at "$1" slurmctld slurmctld -D
    start_at "$1" slurmd slurmd -D
    until_true 60 "Slurm's node" expect 0 idle at "$1" sinfo
}
