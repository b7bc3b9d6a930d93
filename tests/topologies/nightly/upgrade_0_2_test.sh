#!/usr/bin/env bash
# A cluster of version 0.2.0 is upgraded node by node, as one of the last release.
FROM_RELEASE=ff1c2ee2 exec "$(dirname "$0")/../upgrade_test.sh" "$@"
