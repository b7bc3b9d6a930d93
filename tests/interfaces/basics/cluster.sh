#!/usr/bin/env bash
# Runs a master and a worker from configuration files in $NEXUS_DIR, until it gets SIGTERM.
#   cluster.sh PORT API_PORT
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
umask 077
mkdir -p "$NEXUS_DIR"/{m1,w1}
cd "$NEXUS_DIR"

nexus root root.key
key=$(nexus key m1/node.key)
for file in master.yaml worker.yaml; do
    sed -e "s|@DIR@|$PWD|; s|@PORT@|$1|; s|@API_PORT@|$2|; s|@KEY@|$key|" "$here/$file" >$file
done
token=$(openssl rand -hex 32)
echo "$(printf %s "$token" | b2sum -l 256 | cut -d' ' -f1) admin admin" >m1/api-tokens
printf 'endpoints: ["https://127.0.0.1:%s"]\ntoken: "%s"\nauthority: %s\n' "$2" "$token" "$PWD/m1/api-cert.pem" >client.yaml

nexus master --config master.yaml &
master=$! worker=
trap 'kill $worker $master; wait' EXIT
until nexus worker token --site lab --valid 10m >join-token 2>/dev/null; do
    kill -0 $master
    sleep 0.1
done
nexus worker --config worker.yaml &
worker=$!
wait
