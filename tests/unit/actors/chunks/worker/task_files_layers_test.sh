#!/usr/bin/env bash
# The files of the actor use each other in one direction, as task_files.c lists them, and the uploader knows no use.
set -euo pipefail
# shellcheck source=tests/unit/order.sh
. "$(dirname "$0")/../../../order.sh"
check_order actors/chunks/worker task_files.c
if grep -niE 'checkpoint|output' upload*.[ch] outgoing.[ch]; then
    echo "only a policy may know what an upload is for"
    exit 1
fi
