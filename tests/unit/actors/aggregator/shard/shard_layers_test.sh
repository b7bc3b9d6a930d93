#!/usr/bin/env bash
# The files of the shard use each other in one direction, as shard.h lists them, and a round is pure.
set -euo pipefail
# shellcheck source=tests/unit/order.sh
. "$(dirname "$0")/../../../order.sh"
check_order actors/aggregator/shard shard.h shard # it only declares the arguments of the actor
if grep -nE 'context_|clock_|#include "(runtime/(behaviour|clock)|transport/)' round.[ch] merge_round.[ch] roster.[ch]; then
    echo "a round must be pure"
    exit 1
fi
