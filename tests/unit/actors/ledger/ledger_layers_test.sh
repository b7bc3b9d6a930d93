#!/bin/bash
# The files of actors/ledger do not use each other in a circle. application.h states their order.
set -euo pipefail
# shellcheck source=../../order.sh
source "$(dirname "$0")/../../order.sh"

list_symbols "$1" nexus_actors actors/ledger | check_no_circle actors/ledger/phases actors/ledger/placement
