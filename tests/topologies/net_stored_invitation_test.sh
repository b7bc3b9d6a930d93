#!/usr/bin/env bash
# A cluster that nexus invite of a release has opened stays open, and the friend's worker returns without a new line.
# tests/releases/store-invited has made the archives.
# shellcheck source=tests/topologies/internet.sh
. "$(dirname "$0")/internet.sh"
# shellcheck source=tests/releases/archive.sh
. "$root/tests/releases/archive.sh"
export NEXUS_DIR=$dir
url=https://198.51.100.254:8443

for archive in "$root"/tests/releases/*/invited.tar.xz; do
    unpack "$archive"
    expect 0 "open to other machines at $url" "$nexus" up --detach
    expect 0 '^m1$' awk 'NR > 1 { names = names $1 } END { print names }' < <("$nexus" master list)
    "$nexus" job fetch keeps-1 said/fetched >/dev/null
    cmp said/data "$(find said/fetched -name copy)"

    NEXUS_DIR='' "$nexus" worker --dir "$dir/ann" >"$dir/ann/node.log" 2>&1 &
    until_true 60 "the friend's worker" expect 0 '^ann .* active +yes ' "$nexus" worker list
    "$nexus" job submit said/keeps.yaml --ranks 2 --cpu 1 --wait >/dev/null
    expect 0 "$url/install" "$nexus" invite
    kill $!
    wait $!
    "$nexus" down >/dev/null
done
