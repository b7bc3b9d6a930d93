#!/usr/bin/env bash
# The embedding example runs a whole cluster in one program, ends cleanly and has no memory leaks.
#   embed_test.sh BUILD_DIRECTORY [valgrind]
# Without valgrind, only the preset asan finds leaks.
set -euo pipefail
build=$(cd "${1:?a build directory}" && pwd)
[ -x "$build/nexus-embed" ] || { echo "nexus-embed is not built"; exit 1; }
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

checker=()
if grep -q '^NEXUS_SANITIZE:STRING=.' "$build/CMakeCache.txt"; then
    echo "sanitized: valgrind is left out, LeakSanitizer looks for leaks"
elif [ "${2:-}" != valgrind ]; then
    echo "only the nightly tier uses valgrind"
elif command -v valgrind >/dev/null; then
    checker=(valgrind --quiet --leak-check=full --show-leak-kinds=all --errors-for-leak-kinds=all --error-exitcode=9)
else
    echo "valgrind is not installed: skipped"
    exit 77
fi
"${checker[@]}" "$build/nexus-embed" "$work/cluster" >"$work/out" 2>"$work/err" ||
    { echo "exit status $?"; cat "$work/out" "$work/err"; exit 1; }
grep -q '^hello-1 succeeded: Hello from rank 0 of job hello-1$' "$work/out" || { cat "$work/out"; exit 1; }

# The worker cannot make its directory. The example must end its actors before it exits.
mkdir "$work/broken" && touch "$work/broken/worker"
code=0
ASAN_OPTIONS=detect_leaks=0 "$build/nexus-embed" "$work/broken" 2>"$work/err" || code=$?
if [ "$code" != 1 ] || ! grep -q '^embed: ' "$work/err"; then
    echo "after an error: exit status $code"; cat "$work/err"; exit 1
fi
