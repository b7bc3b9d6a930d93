#!/usr/bin/env bash
# The files of the shard use each other in one direction, as shard.h lists them, and a round is pure.
set -euo pipefail
cd "$(dirname "$0")/../../../../../actors/aggregator/shard"
declare -A line_of
line=0
while read -r -a names; do
    line=$((line + 1))
    for name in "${names[@]}"; do line_of[$name]=$line; done
done < <(sed -n '/^        shard  /,/^\*\//p' shard.h | cut -c1-42)

bad=0
for file in *.[ch]; do
    name=${file%.*}
    [ -n "${line_of[$name]:-}" ] || { echo "shard.h does not list $name"; exit 1; }
    while read -r used; do
        # shard.h only declares the arguments of the actor.
        if [ "$used" != "$name" ] && [ "$used" != shard ] && [ "${line_of[$used]}" -le "${line_of[$name]}" ]; then
            echo "$file uses $used, which is not below it"
            bad=1
        fi
    done < <(sed -n 's|^#include "actors/aggregator/shard/\(.*\)\.h"|\1|p' "$file")
done
if grep -nE 'context_|clock_|#include "(runtime/(behaviour|clock)|transport/)' round.[ch] merge_round.[ch] roster.[ch]; then
    echo "a round must be pure"
    bad=1
fi
exit $bad
