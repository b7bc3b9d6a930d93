#!/usr/bin/env bash
# Runs a job and uses the key-value store over HTTPS.
#   https.sh ADDRESS AUTHORITY TOKEN
set -euo pipefail
address=$1 authority=$2 token=$3
api() { curl -sS --cacert "$authority" -H "Authorization: Bearer $token" "https://$address/api/v1/$1" "${@:2}"; }
json() { python3 -c "import json, sys; answer = json.load(sys.stdin); print($1)"; }
submit() {
    api jobs -H 'Content-Type: application/json' -H 'Idempotency-Key: once' \
        -d '{"name": "web", "command": ["echo", "hello over HTTPS"], "resources": {"cpu": 0.1}}' | json 'answer["id"]'
}

job=$(submit)
[ "$(submit)" != "$job" ] || echo "submitted once"
index=0 phase=
until [[ $phase =~ succeeded|failed ]]; do
    answer=$(api "jobs/$job?index=$index&wait=30s" | json 'answer["index"], answer["job"]["phase"]')
    read -r index phase <<<"$answer"
done
echo "$phase: $(api "jobs/$job/logs?rank=0&wait=30s")"
for value in one two; do api kv/web/lock -X PUT -H 'If-Match: "0"' -d $value -o /dev/null -w '%{http_code}\n'; done
echo "lock $(api kv/web/lock)"
api jobs/none-0 | json 'answer["status"]'
