#!/usr/bin/env bash
# Each command has a manual page with all options of its --help, and man shows the pages without a warning.
set -euo pipefail
nexus=$1/nexus
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
fail() { echo "$*"; exit 1; }

"$nexus" reference --man "$work/man1"
while read -r command; do
    page=nexus-${command// /-}
    grep -qF "\\fB${page//-/\\-}\\fR(1)" "$work/man1/nexus.1" || fail "nexus.1 does not list $page"
    # shellcheck disable=SC2086
    diff <("$nexus" $command --help | sed -nE 's/^  (-., |    )(--[a-z0-9-]+).*/\2/p' | sort) \
        <(sed -nE '/^\.TP/ { n; s/\\-/-/g; s/.*\\fB(--[a-z0-9-]+).*/\1/p }' "$work/man1/$page.1" | sort) ||
        fail "$page.1 and --help have different options"
done < <("$nexus" reference | sed -n 's/^### nexus //p')
"$nexus" reference --man "$work/no/such" 2>/dev/null && fail "an error in writing is not reported"

command -v groff >/dev/null || exit 0
warnings=$(groff -k -man -Tutf8 -ww -z "$work"/man1/*.1 2>&1)
[ -z "$warnings" ] || fail "$warnings"
# An example can be copied into a shell.
groff -man -Tutf8 -P-cbou "$work/man1/nexus-worker-drain.1" | grep -F 'nexus worker drain w3 --reason "new disk"' >/dev/null
