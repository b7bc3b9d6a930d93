#!/usr/bin/env bash
# The language model trains across three sites behind NAT, while workers leave and join.
exec "$(dirname "$0")/../../../docs/examples/language-model/three-sites.sh" "$@"
