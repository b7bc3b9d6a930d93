#!/usr/bin/env bash
# A cluster of version 0.1.0 is upgraded node by node. Its workers cannot restart themselves, so they are drained.
# shellcheck source=tests/topologies/upgrade.sh
. "$(dirname "$0")/../upgrade.sh"
start_release 7317fe0 3
start_load
upgrade_masters

for worker in "${workers[@]}"; do
    expect 75 "older release.*nexus worker drain $worker" "$nexus" worker restart "$worker"
    expect 75 "cannot restart itself" "$nexus" worker reload "$dir/$worker"
    drain "$worker"
    stop "$worker"
    install_build "$build" "$worker"
    start worker "$worker"
    "$nexus" worker undrain "$worker" >/dev/null
    until_true 60 "$worker is back" all_live
    until_true 60 "the masters know the new release of $worker" expect 0 "has restarted" "$nexus" worker restart "$worker"
    check "$worker"
done
finish_load 3
