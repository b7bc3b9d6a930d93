#!/usr/bin/env bash
# Chromium shows the map of two homes that train through a tunnel, the cost of their job, and an anomaly.
# With PICTURE=docs/dashboard-sites.webp, the test also writes the picture of the manual.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/../internet.sh"
. "$(dirname "$0")/../tunnels.sh"

chromium=$(command -v chromium || command -v google-chrome) || { echo "Chromium is missing" >&2; exit 77; }
grep -q NEXUS_DASHBOARD "$build/build.ninja" || { echo "the dashboard is not built: npm is missing" >&2; exit 77; }

add_public server 1
add_two_homes
start_master server 198.51.100.1
start_worker w1 home1
start_worker w2 home2
await_workers w1 w2
admin site set home1 --price-hour 2.5 --price-gb 0.09 >/dev/null
start_training 2 500000
advances 60

# The first home gets an address of another provider.
ip -n home1 -4 addr flush dev wan
ip -n home1 addr add 203.0.113.11 dev wan
ip -n home1 route replace default via 198.51.100.254 dev wan onlink
ip route add 203.0.113.11 dev to-home1
until_true 90 "the anomaly" expect 0 new_place admin api list-anomalies
advances 90
until_true 90 "a rate through the tunnel" expect 0 "^home1 +home2 .*B/s .*via_master +[1-9]" admin site list

at server env NEXUS_API_ENDPOINT="$admin_url" NEXUS_TOKEN="$admin_token" NEXUS_AUTHORITY="$dir/m1/api-cert.pem" \
    node "$root/tests/topologies/site_views.mjs" "$chromium" "$nexus" "$job" ${PICTURE:+"$PICTURE"}
