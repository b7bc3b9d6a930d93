#!/usr/bin/env bash
# Nexus, its examples and its tests build on Debian 13, and a job runs there. Optimisation would only take time.
# shellcheck source=tests/topologies/nightly/from_source.sh
. "$(dirname "$0")/from_source.sh"

builds_and_runs debian13 --preset release -DCMAKE_C_FLAGS_RELWITHDEBINFO=-O0
