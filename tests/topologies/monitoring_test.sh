#!/usr/bin/env bash
# Debian's Prometheus finds all nodes with the files in docs/examples/monitoring, and their queries find metrics.
. "$(dirname "$0")/lib.sh"
command -v prometheus >/dev/null || { echo "skipped: prometheus is not installed"; exit 77; }
LD_LIBRARY_PATH=$build/tests/doubles start_cluster --masters 3 --workers 2 # with the double of a GPU
cp "$root"/docs/examples/monitoring/* "$dir/authority.pem" "$work"
cd "$work"
"$nexus" token create prometheus --role viewer --expires 1d >nexus-token
endpoint=$(grep -oE 'https://[^"]*' "$dir/client.yaml" | head -n 1)
sed -i "s|https://m1.example.org:7443|$endpoint|; s/scrape_interval: 15s/scrape_interval: 1s/" prometheus.yaml
promtool check config prometheus.yaml >/dev/null || fail "the configuration is wrong"

port=$(python3 -c 'import socket; s = socket.socket(); s.bind(("127.0.0.1", 0)); print(s.getsockname()[1])')
timeout 300 prometheus --config.file=prometheus.yaml --storage.tsdb.path=data --web.listen-address="127.0.0.1:$port" \
    >prometheus.log 2>&1 &
prometheus=$!
at_exit 'kill $prometheus'
query() { curl -s --get "http://127.0.0.1:$port/api/v1/query" --data-urlencode "query=$1"; }
all_up() { [ "$(query 'count(up{job="nexus"} == 1)' | grep -oE '"[0-9]+"\]' | tr -dc 0-9)" = 5 ]; }
# If the first request for the targets fails, the next one comes after a minute.
until_true 120 "Prometheus reads the metrics of 5 nodes" all_up
query 'up{role="worker", node="w2"}' | grep -q '"site":"' || fail "worker w2 has no site"

# The metrics of alerts and pictures exist. Those of aggregators and of dropped messages begin with the first one.
names=$(grep -ohE 'nexus_[a-z0-9_]+' alerts.yaml grafana.json | sort -u | grep -vE 'aggregator|dropped')
for name in $names; do
    until_true 30 "the metric $name" sh -c "curl -s 'http://127.0.0.1:$port/api/v1/query?query=$name' | grep -q '\"value\"'"
done
query 'ALERTS{alertstate="firing"}' | grep -q '"result":\[\]' || fail "alerts of a healthy cluster: $(query ALERTS)"
expect 66 "there is no worker \"w9\"" "$nexus" api read-worker-metrics w9
