#!/usr/bin/env bash
# The meter agrees with the routers, also for a tunnel. A worker that moves and one that keeps restarting raise an
# anomaly each. The rules that need minutes are in nightly/anomalies_test.sh.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/internet.sh"
. "$(dirname "$0")/tunnels.sh"

add_public server 1
add_public hub 21
add_two_homes
start_master server 198.51.100.1
start_worker hub cloud
start_worker w1 home1
start_worker w2 home2
await_workers hub w1 w2

get() { at server curl -sf --cacert "$dir/m1/api-cert.pem" -H "Authorization: Bearer $admin_token" "$admin_url$1"; }
metric() { get /metrics | awk -v name="$1" '$1 == name { value = $2 } END { printf "%.0f\n", value }'; }
bytes_from() { sed -n "s/^ *to-$1://p" /proc/net/dev | awk '{ print $1 }'; }
# The router also counts the headers of packets, and acknowledgements.
is_metered() { # MACHINE SITE
    local routed sent explained
    routed=$(bytes_from "$1")
    sent=$(metric "nexus_site_sent_bytes_total{source=\"$2\"}")
    explained=$(metric "nexus_site_explained_bytes_total{source=\"$2\"}")
    echo "$2: routed $routed, sent $sent, explained $explained"
    ((routed > 10000000 && sent <= routed && sent > routed * 85 / 100)) &&
        ((explained > sent * 85 / 100 && explained < sent * 120 / 100))
}

start_training 2 250000 "sites: [home1, home2]"
until_true 90 "the training" has_steps 30
await_path w1 w2 via_worker
hub_has_carried() { [ "$(bytes_from hub)" -gt 10000000 ]; } # the first steps may have passed the master
until_true 90 "10 MB through the hub" hub_has_carried
admin job stop "$job" >/dev/null
admin job watch "$job" >/dev/null || true
for pair in home1:home1 home2:home2 hub:cloud; do
    (until_true 30 "the meter of ${pair#*:}" is_metered "${pair%:*}" "${pair#*:}") || true
    is_metered "${pair%:*}" "${pair#*:}"
done
expect 0 "^No anomalies" admin anomalies

# Ends a node, and starts it with the same command.
restart() { # MACHINE NAME
    local pid command
    pid=$(pid_of "$2")
    mapfile -d '' command <"/proc/$pid/cmdline"
    stop_process KILL "$pid"
    start_at "$1" "$2" "${command[@]}"
}
connections() { grep -c "peer connected.*[= ]$1\b" "$dir/m1/node.log" || true; }
has_connected() { [ "$(connections "$1")" -gt "$2" ]; }
reconnect() {
    local before
    before=$(connections "$1")
    restart "$1" "$1"
    until_true 120 "$1 connects" has_connected "$1" "$before"
}

# The master remembers the networks of a key through a restart, which is no anomaly.
restart server m1
await_workers hub w1 w2
set_address home2 42
reconnect w2
ip -n home1 -4 addr flush dev wan
ip -n home1 addr add 203.0.113.7 dev wan
ip -n home1 route replace default via 198.51.100.254 dev wan onlink
ip route add 203.0.113.7 dev to-home1
reconnect w1
until_true 30 "new_place" expect 0 "new_place +w1" admin anomalies
expect 0 "from 203.0.113.7, in the network 203.0.0.0/16, .* before: 198.51.0.0/16" admin anomalies --rule new_place

for _ in 1 2 3 4 5 6; do reconnect w2; done
until_true 30 "flapping" expect 0 "flapping +w2" admin anomalies
expect 0 "w2 has reconnected to master m1 6 times .* It keeps restarting" admin anomalies --subject w2 --since 1h
admin anomalies
[ "$(admin anomalies --json | grep -o '"rule": *"[a-z_]*"' | cut -d '"' -f 4 | xargs)" = "flapping new_place" ] ||
    fail "each anomaly must be listed once, the newest first"
[ "$(admin anomalies -n 1 --json | grep -o '"rule"' | wc -l)" = 1 ] || fail "--limit"
has_metric() { [ "$(metric "nexus_anomalies_total{rule=\"$1\"}")" = "$2" ]; }
until_true 30 "the metric" has_metric flapping 1
has_metric new_place 1
expect 65 'rule: expected unexplained_traffic, .* found "flap"' admin anomalies --rule flap
expect 64 "--since" admin anomalies --since yesterday

expect 0 "anomaly w1 +new_place" admin events --tail 100
expect 0 '"topic": ?"anomaly"' get "/api/v1/events?topic=anomaly"
events=$(get "/api/v1/events?tail=1000")
[[ $events == *'"worker"'* && $events == *'"anomaly"'* ]] || fail "a query without a topic gets: $events"
