#!/usr/bin/env bash
# A master with the roots.key of another cluster does not make these roots the cluster's.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/lib.sh"

start_cluster --masters 1 --workers 0 >/dev/null
"$nexus" cluster rotate-root >/dev/null
"$nexus" cluster retire-root >/dev/null
"$nexus" down >/dev/null
mv "$dir/m1/roots.key" "$work/foreign.key"
rm -rf "$dir"

start_cluster --masters 3 --workers 1 >/dev/null
first=$("$nexus" cluster roots --json | field key)
"$nexus" down >/dev/null
sed -i "s|^root:.*|root: $work/foreign.key|" "$dir/m3/master.yaml"
start_cluster --masters 3 --workers 1 >/dev/null
until_true 30 "m3 reports its file" grep -q "root keys of another cluster" "$dir/m3/node.log"
expect 0 "1 +current +${first:0:16}" "$nexus" cluster roots

# Nor does a rotation that it begins.
url=$(grep -oE 'https://[0-9.:]+' "$dir/client.yaml" | sed -n 3p)
NEXUS_API_ENDPOINT=$url NEXUS_AUTHORITY=$dir/m3/api-cert.pem expect 75 "root keys of another cluster" \
    "$nexus" cluster rotate-root
expect 0 "1 +current +${first:0:16}" "$nexus" cluster roots
