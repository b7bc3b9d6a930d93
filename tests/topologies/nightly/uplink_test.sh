#!/usr/bin/env bash
# Bulk data fills the uplink of a home, whose router has a deep queue. Small messages, such as heartbeats,
# still arrive quickly, and the link is used.
. "$(dirname "$0")/../wan.sh"
start_wan hq home
set_link home up rate_kbit=5000 queue_kib=1024 delay_ms=10
set_link home down delay_ms=10

link=$build/tests/wan_link
start_at hq "$link" serve tcp://10.80.1.1:7400 tcp://10.80.1.1:7500 >"$work/server"
until_true 30 "the server" test -s "$work/server"

figure() { grep -oE "\b$1=-?[0-9]+" "$work/figures" | cut -d= -f2; }
measure() {
    at home timeout 60 "$link" load tcp://10.80.1.1:7400 tcp://10.80.1.1:7500 8 4 256 | tee "$work/figures"
    kbit=$(tail -9 "$work/server" | awk 'NR == 1 { first = $1 } END { print int(($1 - first) * 8 / 1000 / (NR - 1)) }')
    echo "data_kbit=$kbit"
    [ "$(figure busy_failed)" = 0 ] || fail "$(figure busy_failed) small messages were lost"
    [ "$(figure downs)" = 0 ] || fail "the control link was cut $(figure downs) times"
}
# Without pacing, the queue delays them by 1,700 ms.
is_quick() { [ "$(figure busy_p95_ms)" -lt 600 ]; }
is_used() { [ "$kbit" -gt 2500 ]; }

# A process that stands still for two of the eight seconds spoils a measurement.
for _ in 1 2 3; do
    measure
    if is_quick && is_used; then break; fi
done
is_quick || fail "of the small messages, 5 % take more than $(figure busy_p95_ms) ms"
is_used || fail "of 5,000 kbit/s, the data connections use $kbit"
