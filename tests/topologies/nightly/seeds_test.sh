#!/usr/bin/env bash
# Simulates clusters with seeds that no run has used before. A seed that fails is printed with the command
# that runs it again.
set -euo pipefail
nexus=$1/nexus
first=$(od -An -N4 -tu4 /dev/urandom | tr -d ' ')
for masters in 1 3 5 7; do
    "$nexus" simulate --seeds "$first..$((first + 249))" --masters "$masters" --no-shrink
done
"$nexus" simulate --seeds "$first..$((first + 124))" --workers 5 --no-shrink
