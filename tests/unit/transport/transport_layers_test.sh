#!/bin/bash
# The files of transport/ do not use each other in a circle, and dial/ is pure.
set -euo pipefail
# shellcheck source=../order.sh
source "$(dirname "$0")/../order.sh"

symbols=$(list_symbols "$1" nexus_transport transport)
check_no_circle transport/link/ transport/dial/ <<<"$symbols"

if grep -E '^transport/dial/\S+ (context|clock|zmq|log|link|proxy|random)_\w+ U' <<<"$symbols"; then
    echo "transport/dial must stay pure: pass this in with an event, or return an action"
    exit 1
fi
