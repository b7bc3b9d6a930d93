#!/bin/bash
# The files of transport/ do not use each other in a circle, and dial/ is pure. The files of the link share headers, so
# this reads the symbols of the objects, not the includes.
set -euo pipefail
mapfile -t objects < <(cd "$(dirname "$0")/../../.." && find transport -name '*.c' -printf '%p.o\n')
cd "$1/CMakeFiles/nexus_transport.dir"

symbols=$(nm -gPA "${objects[@]}")
uses=$(awk '$3 == "U" { used[NR] = $2; user[NR] = $1 }
            $3 ~ /^[TDRB]$/ { home[$2] = $1 }
            END { for (i in used) if (used[i] in home) print user[i], home[used[i]] }' <<<"$symbols")
grep -q '^transport/link/.* transport/dial/' <<<"$uses" || { echo "nm does not show which files use each other"; exit 1; }
tsort <<<"$uses" >/dev/null # it fails with the files of a circle

if grep -E '^transport/dial/\S+ (context|clock|zmq|log|link|proxy|random)_\w+ U' <<<"$symbols"; then
    echo "transport/dial must stay pure: pass this in with an event, or return an action"
    exit 1
fi
