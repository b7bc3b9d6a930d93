#!/usr/bin/env bash
# Every line of --help fills a terminal of 80 columns and fits it; so do the command lines in docs/reference.md.
set -euo pipefail
cd "$(dirname "$0")/../.."
nexus=$1/nexus
commands=$(sed -n 's/^### nexus //p' docs/reference.md)
[ -n "$commands" ] || { echo "docs/reference.md lists no commands"; exit 1; }

bad=0
check() {
    awk -v page="$1" 'length > 80 { print page ": longer than 80 columns: " $0; bad = 1 } END { exit bad }' || bad=1
}
check "nexus --help" < <("$nexus" --help)
while read -r command; do
    # shellcheck disable=SC2086
    help=$("$nexus" $command --help)
    check "nexus $command --help" <<<"$help"
    awk '/^Options:$/ { exit bad }
        before != "" && $0 ~ /^[^ ]/ && length(before) + 1 + length($1) <= 80 { print; bad = 1 }
        { before = $0 }' <<<"$help" || { echo "nexus $command --help: this line begins too early"; bad=1; }
    awk '/^  (-., |    )--/ && !/--[^ ]+( [^ ]+)?$/ && substr ($0, 27, 2) != "  " { print; bad = 1 }
        END { exit bad }' <<<"$help" || { echo "nexus $command --help: no space after the option"; bad=1; }
    ! grep '^ [^ ]' <<<"$help" || { echo "nexus $command --help: this line begins with a space"; bad=1; }
    grep -q '^Example:$' <<<"$help" || { echo "nexus $command --help has no example"; bad=1; }
done <<<"$commands"
check docs/reference.md < <(sed -n '/^## Commands$/,/^## Exit codes$/{/^```$/,/^```$/p}' docs/reference.md)
exit $bad
