#!/usr/bin/env bash
# All trainings that the releases have stored continue.
ALL_TRAININGS=1 exec "$(dirname "$0")/../stored_releases_test.sh" "$@"
