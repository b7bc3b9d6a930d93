#!/usr/bin/env bash
# The files of a run use each other in one direction, as run.h lists them, and they are pure.
set -euo pipefail
# shellcheck source=tests/unit/order.sh
. "$(dirname "$0")/../../../order.sh"
check_order actors/executor/run run.h
if grep -nE '\b(context_|clock_|log_(write|debug|info|warning|error))' ./*.[ch]; then
    echo "a run must be pure: pass this in with the facts, or return an action"
    exit 1
fi
