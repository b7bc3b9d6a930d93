#!/usr/bin/env bash
# Takes the model of a training, stops it, and resumes it: with the command, over HTTPS, and then with client.py.
#   command.sh ADDRESS AUTHORITY TOKEN
set -euo pipefail
here=$(dirname "$0")
json() { python3 -c "import json, sys; answer = json.load(sys.stdin); print($1)"; }
api=(curl -fsS --cacert "$2" -H "Authorization: Bearer $3")

job=$(nexus job submit "$here/train.py" --cpu 0.1 --env PAUSE=0.5 --env PYTHONDONTWRITEBYTECODE=1 --env "PATH=$PATH")
for _ in $(seq 600); do [[ $(nexus job logs "$job") != *"progress 3"* ]] || break; sleep 0.4; done
nexus job model "$job" fresh.safetensors --fresh --timeout 2m >/dev/null
nexus job resume "$job" 2>/dev/null || echo "a running job gets $?"
nexus job stop "$job" >/dev/null
nexus job watch "$job" --timeout 120 >/dev/null 2>&1 || true

nexus job model "$job" >/dev/null
nexus job model "$job" --list --json >models.json
progress=$(json 'answer["models"][-1]["progress"]' <models.json)
json '"ended", answer["ended"], *(answer["models"][-1][name] for name in ("kind", "ranks", "bytes", "final"))' <models.json
nexus job model "$job" chosen.safetensors --at "$progress" >/dev/null
cmp <(tail -c 4 chosen.safetensors) <(tail -c 4 "$job.safetensors") && echo "--at gives the same weight"
"${api[@]}" "https://$1/api/v1/jobs/$job/model" | cmp - "$job.safetensors" && echo "HTTPS gives the same bytes"

resumed=$(nexus job resume "$job" --name second --env PAUSE=0.4)
for _ in $(seq 600); do [[ $(nexus job logs "$resumed") != *"progress $((progress + 3))"* ]] || break; sleep 0.4; done
[ "$(nexus job logs "$resumed" | grep '^progress' | sed -n 1p)" = "progress $progress" ] && echo "${resumed%-*} continues at the model"
nexus job stop "$resumed" >/dev/null
nexus job watch "$resumed" --timeout 120 >/dev/null 2>&1 || true
/usr/bin/python3 "$here/client.py" "$resumed"
