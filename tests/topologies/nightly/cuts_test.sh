#!/usr/bin/env bash
# cuts_test.sh BUILD [MINUTES [SEED]]: a training's link loses packets, and breaks for 1 to 20 seconds again and again.
exec "$(dirname "$0")/../wan_training_test.sh" "$1" "${2:-5}" "${3:-$RANDOM}"
