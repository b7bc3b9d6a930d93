#!/usr/bin/env bash
# Unlike LeakSanitizer, valgrind also finds memory that is still reachable at the end.
exec "$(dirname "$0")/../embed_test.sh" "$1" valgrind
