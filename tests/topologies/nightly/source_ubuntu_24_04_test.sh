#!/usr/bin/env bash
# Nexus and its examples build on Ubuntu 24.04, and a job runs there. Optimisation would only take time.
# shellcheck source=tests/topologies/nightly/from_source.sh
. "$(dirname "$0")/from_source.sh"

builds_and_runs ubuntu24.04 --preset package -DCMAKE_C_FLAGS_RELWITHDEBINFO=-O0
