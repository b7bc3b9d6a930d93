#!/usr/bin/env bash
# The simulation of slow links with its largest models: up to a billion parameters, also on an uplink of 1 Mbit/s.
set -euo pipefail
NEXUS_UPLOAD_S=32000 NEXUS_VERBOSE=1 "$1/tests/slow_links_test"
