#!/usr/bin/env bash
# Nexus builds from source with the libraries of Debian 11, and runs a job. Ubuntu 22.04 has nothing older.
# shellcheck source=tests/topologies/nightly/from_source.sh
. "$(dirname "$0")/from_source.sh"

builds_and_runs debian11 -DNEXUS_WHEEL=ON -DCMAKE_BUILD_TYPE=Debug -DCMAKE_C_FLAGS_DEBUG=-Werror=implicit-function-declaration
