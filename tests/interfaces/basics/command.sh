#!/usr/bin/env bash
# Uses the command as a script does: by its exit codes, its JSON, and the IDs that it prints.
set -euo pipefail
json() { python3 -c "import json, sys; answer = json.load(sys.stdin); print($1)"; }

cp "$(dirname "$0")/job.yaml" .
echo hello >words.txt
echo swordfish | nexus secret set PASSWORD >/dev/null
nexus site set lab --price-hour 2.5 >/dev/null
job=$(nexus job submit job.yaml --env WHO=all)
printf 'echo "member $NEXUS_ARRAY_INDEX"; exit 3\n' >member.sh
array=$(nexus job submit member.sh --cpu 0.1 --array 7 --after "$job")
nexus job watch "$job" --timeout 300 >/dev/null
nexus job logs "$job" --rank 1
nexus job fetch "$job" fetched >/dev/null
cat fetched/rank-0/result.txt
nexus job show "$job" --json | json 'answer["job"]["phase"], answer["job"]["spec"]["max_runtime"], len(answer["tasks"])'
nexus job watch "$array" --timeout 300 >/dev/null 2>&1 || echo "the array ends with $?"

nexus worker list --json | json 'answer["workers"][0]["worker"]["name"], answer["workers"][0]["worker"]["labels"]["room"]'
nexus site list --json | json 'answer["sites"][0]["price_hour"]'
nexus kv put colour green >/dev/null
echo "colour $(nexus kv get colour)"
viewer=$(nexus token create guest --role viewer 2>/dev/null)
nexus kv put colour red --token "$viewer" 2>/dev/null || echo "a viewer gets $?"
