#!/usr/bin/env bash
# The rules that need minutes, with real processes: guessing of tokens and of keys, a tunnel in place of a direct path,
# and an uplink that gets slow. It takes 18 minutes.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/../wan.sh"
PATH=$PATH:/usr/sbin:/sbin
command -v nft >/dev/null || { echo "nft is missing" >&2; exit 77; }

start_wan hq a b c d
set_link a up rate_kbit=8000 delay_ms=10 queue_kib=128
set_link b up rate_kbit=8000 delay_ms=10 queue_kib=128
# shellcheck disable=SC2034 # a busy disk must not change the leader, which alone knows the usual paths
wan_master_settings="election_timeout_min: 8s"
start_masters hq hq hq
for site in a b c d; do start_worker $site w$site; done
until_true 60 "the workers" workers_are_up wa wb wc wd

submit() { # SITES FLOATS PAUSE
    printf '%s\n' "name: training" "command: ['$build/tests/trainer', '$2', '$work/end', '$3']" "gang: {min: 2}" \
        "resources: {cpu: 2}" "sites: [$1]" "aggregation: {shards: 2, codec: none}" >"$work/job.yaml"
    "$nexus" job submit "$work/job.yaml"
}
# These waits are long, so they ask rarely.
await() { # MINUTES TEXT
    local end=$((SECONDS + 60 * $1))
    until "$nexus" anomalies | grep -qE "$2"; do
        ((SECONDS < end)) || fail "waited in vain for $2: $("$nexus" anomalies)"
        sleep 5
    done
}
submit "a, b" 500000 500
submit "c, d" 1000 500

# No master alone refuses 10 tokens a minute.
guess_tokens() {
    local i=0
    while sleep 3; do
        # In the background, so that a busy machine does not lower the rate.
        at c curl -sS --max-time 20 -o /dev/null --cacert "$dir/authority.pem" -H "Authorization: Bearer wrong-$i" \
            "https://$(address hq):$((7441 + i % 3))/api/v1/jobs" &
        i=$((i + 1))
    done
}
guess_tokens &
wan_started+=($!)
# A copy of a worker whose key was replaced.
while_paused wd cp -a "$dir/wd" "$dir/old"
"$nexus" worker rotate wd
sed -i "s|$dir/wd|$dir/old|" "$dir/old/worker.yaml"
start_at d "$build/nexus" worker --config "$dir/old/worker.yaml"

sleep 130 # the leader sees the direct path
for site in c d; do
    at $site nft "add table inet firewall
        add chain inet firewall input { type filter hook input priority filter; }
        add rule inet firewall input iifname wan ip saddr != $(address hq) drop" # the tunnel must not use the uplink of site a
done
await 5 "refused 0 handshakes .* from $(address c) "
await 2 "refused [0-9]+ handshakes with unknown keys and 0 tokens from $(address d) "
sleep 150 # the usual rate needs five minutes with a measurement; two more are in reserve
[ -z "$("$nexus" anomalies --rule worse_path 2>/dev/null)" ] || fail "too early: $("$nexus" anomalies)"

set_link a up rate_kbit=1500 delay_ms=10 queue_kib=24 # a longer queue would delay the acknowledgements to site b
await 9 "wc had a direct path to wd in site d"
await 9 "wa has sent to site b at under half of its usual rate"
"$nexus" anomalies
[ "$("$nexus" anomalies --rule guessing --json | grep -o '"rule"' | wc -l)" = 2 ] || fail "guessing was raised again"
! "$nexus" anomalies | grep -qE "unexplained_traffic|flapping|new_place|wb has sent" || fail "a false alarm"
