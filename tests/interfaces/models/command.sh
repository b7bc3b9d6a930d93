#!/usr/bin/env bash
# Takes a model as a folder and as a moving average, trains on after a success, and runs ranks that know their first model.
#   command.sh ADDRESS AUTHORITY TOKEN
# The working directory has the program of known.c.
set -euo pipefail
here=$(dirname "$0")
json() { python3 -c "import json, sys; answer = json.load(sys.stdin); print($1)"; }
await() { nexus job watch "$1" --timeout 300 >/dev/null 2>&1 || { nexus job logs "$1"; false; }; }
api=(curl -fsS --cacert "$2" -H "Authorization: Bearer $3")

job=$(nexus job submit "$here/train.py" --cpu 0.1 --env RATE=1 --env EPOCHS=2 --env PYTHONDONTWRITEBYTECODE=1 --env "PATH=$PATH")
cp "$here/known.py" .
for command in ./known '/usr/bin/python3, -B, known.py'; do
    echo "{name: known, command: [$command], files: [known, known.py], aggregation: {shards: 1, codec: int2}}" >known.yaml
    known=$(nexus job submit known.yaml --ranks 2 --cpu 0.1)
    await "$known"
    nexus job logs "$known" --rank 1 | grep -v '^nexus: '
    nexus job show "$known" --json |
        json '"codec", answer["job"]["spec"]["aggregation"]["codec"], "progress", answer["job"]["trained"]["progress"]'
done

await "$job"
nexus job model "$job" folder/ >/dev/null 2>&1
nexus job model "$job" average.safetensors --average >/dev/null
/usr/bin/python3 "$here/client.py" "$job" folder/model.safetensors average.safetensors
"${api[@]}" "https://$1/api/v1/jobs/$job/model?average=true" | cmp - average.safetensors && echo "HTTPS gives the same average"
"${api[@]}" "https://$1/api/v1/jobs/$job/models" | json '"is behind", answer["is_behind"]'

resumed=$(nexus job resume "$job" --env RATE=10 --env EPOCHS=3)
await "$resumed"
nexus job logs "$resumed" | grep '^weight'
