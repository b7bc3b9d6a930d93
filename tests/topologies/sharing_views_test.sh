#!/usr/bin/env bash
# The dashboard shows owners, free resources and what waits for which resources, and drains a worker while its jobs finish.
# shellcheck source=tests/topologies/lib.sh
. "$(dirname "$0")/lib.sh"
chromium=$(command -v chromium || command -v google-chrome || true)
if [ -z "$chromium" ] || ! grep -q NEXUS_DASHBOARD "$build/build.ninja"; then exit 77; fi
start_cluster --masters 1 --workers 1 --sites 1 --cpu 2 >/dev/null
cd "$work"
token=$("$nexus" token create ann --role submitter --json | field token)
printf 'name: hold\ncommand: [sleep, "600"]\n' >hold.yaml
NEXUS_TOKEN=$token "$nexus" job submit hold.yaml --cpu 0.5
"$nexus" job submit hold.yaml --array 0-2 --ranks 4 --cpu 8 --memory 2GiB --gpus 1 --gpu-model A100,H100 --worker-label disk=ssd
node "$root/tests/topologies/sharing_views.mjs" "$chromium" "$nexus"
