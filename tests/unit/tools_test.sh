#!/usr/bin/env bash
# The tools of the tests hide no failure: neither the clean-up of a topology, nor the cache of lint.
# shellcheck source=tests/topologies/lib.sh
. "$(dirname "$0")/../topologies/lib.sh"

expect 3 '^second 3 first$' bash -c \
    '. "$0" "$1"; at_exit "echo first"; at_exit "false; printf \"second \$status \""; exit 3' "$root/tests/topologies/lib.sh" "$build"
# The other scripts use lib.sh or a file that includes it.
mapfile -t scripts < <(grep -rlE '^\. "' --include='*.sh' "$root/tests/topologies")
! grep -E '^ *trap .*EXIT' "${scripts[@]}" || fail "these scripts set a trap: use at_exit"

command -v clang-tidy-22 >/dev/null || exit 0
export USER_CACHE_HOME=$work/cache NEXUS_BUILD=$build
printf '#include "answer.h"\nint ask (void);\nint ask (void) { return ANSWER; }\n' >"$work/ask.c"
echo '#define ANSWER 42' >"$work/answer.h"
touch -d '1 minute ago' "$work"/*.[ch]
expect 0 "no findings" "$root/tests/lint" "$work/ask.c"
grep -q answer.h "$work"/cache/nexus/lint/* || fail "lint has not remembered the file"
echo '#define QUESTION 42' >"$work/answer.h"
expect 1 "undeclared identifier 'ANSWER'" "$root/tests/lint" "$work/ask.c"
