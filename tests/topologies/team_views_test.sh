#!/usr/bin/env bash
# The dashboard shows a worker, arrays and users, compares jobs, searches logs, and downloads logs, outputs and models.
# shellcheck source=tests/topologies/lib.sh
. "$(dirname "$0")/lib.sh"
chromium=$(command -v chromium || command -v google-chrome || true)
if [ -z "$chromium" ] || ! grep -q NEXUS_DASHBOARD "$build/build.ninja"; then exit 77; fi
start_cluster --masters 1 --workers 1 --sites 1 --cpu 2 >/dev/null
cd "$work"
token=$("$nexus" token create ann --role submitter --json | field token)
"$nexus" user set ann --cpu 4
# The log, the first file, the list of files and the model each need several requests.
cat >write.yaml <<'YAML'
name: write
command: |
  echo '<img src=x> Needle'; seq 50000
  mkdir out; cd out; seq 200000 >0.txt; touch '1<img src=x>'; seq -f 'z%0240g' 1100 | xargs touch
  cd ..; mkdir -p .nexus-group; python3 -c 'import json, struct
  index = json.dumps(dict(progress=7, saved_ms=1, loss=0.5, kind="fixed", ranks=1, processes=1,
                          files=[dict(name="vocab.txt", offset=1, size=4)],
                          tensors=[dict(name="w", dtype="U8", stored="U8", shape=[3000000], offset=0)])).encode()
  open(".nexus-group/7-0.state", "wb").write(b"abc" * 1000000 + index + struct.pack("<Q", len(index)) + b"NXMODEL\n")'
  cd .nexus-group; touch send; while [ -e send ] || [ -e sending ]; do sleep 0.1; done
outputs: [out]
YAML
printf 'name: hold\ncommand: [sleep, "600"]\n' >hold.yaml
"$nexus" job submit write.yaml
NEXUS_TOKEN=$token "$nexus" job submit hold.yaml --cpu 0.5
"$nexus" job submit hold.yaml --array 0-1999 --after hold-2
mkdir downloads
node "$root/tests/topologies/team_views.mjs" "$chromium" "$nexus" "$work/downloads"
