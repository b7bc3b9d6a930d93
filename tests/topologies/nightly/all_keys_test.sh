#!/usr/bin/env bash
# A training across three sites keeps its final bits, and all its processes, while the keys of all workers, the root, the
# API's authority and a token are replaced, and a drill cuts the leader's site off. A secret stays readable.
# shellcheck source=tests/topologies/lib.sh
. "$(dirname "$0")/../lib.sh"
start_cluster --masters 3 --workers 6 --sites 3 --cpu 1 >/dev/null
cd "$work"

# The ranks use all cores, so none can move. They are slow until the file "fast" exists.
cat >job.yaml <<YAML
name: steps
command: [$build/tests/stepper, "5000", "350", "400", $work/fast]
gang: {min: 6}
resources: {cpu: 1}
restart: {attempts: 0}
secrets: [WORD]
aggregation: {shards: 2, chunk_size: 4KiB, codec: none, optimizer: nesterov, learning_rate: 0.01, exact: true}
YAML
printf 'a secret word' | "$nexus" secret set WORD >/dev/null
hashes() { "$nexus" job logs "$job" | grep -oE 'hash [0-9a-f]{16}'; }
version() { "$nexus" job metrics "$job" --name version --json | field value | cut -d. -f1; }
reached() { [ "$(version)" -ge "$1" ]; }
# during COMMAND...: the training goes on after it.
during() {
    "$nexus" "$@" >printed 2>&1 || fail "$*: $(cat printed)"
    until_true 90 "steps after $*" reached $(($(version) + 2))
}
credentials() { "$nexus" api list-workers | grep -oE '"credential": ?"[0-9a-f]{64}"' | grep -vE '0{64}' | sort -u; }

job=$("$nexus" job submit job.yaml)
until_true 90 "the first steps" reached 2
fingerprint=$("$nexus" fingerprint)
"$nexus" token create ada --role viewer >/dev/null 2>&1

during worker rotate --all
[ "$(credentials | wc -l)" = 6 ] || fail "not all workers have a new key: $(credentials)"
during cluster rotate-root
until_true 90 "the retirement" "$nexus" cluster retire-root
has_new_authority() { [ "$("$nexus" fingerprint)" != "$fingerprint" ]; }
until_true 30 "a new authority" has_new_authority
during token rotate ada
site=$("$nexus" site list | awk -v leader="$(leader)" '$0 ~ "[ ,]" leader "[ ,]" { print $1; exit }')
during drill cut "$site" --for 10s
grep -qE "Restarted ranks +0$" printed || fail "the drill reports: $(cat printed)"

touch fast
"$nexus" job watch "$job" >/dev/null
matches=6 until_logged 30 'hash [0-9a-f]{16}' "$job"
found=$(hashes | sort -u)
"$nexus" job show "$job" --json | (! grep -E '"attempt": ?[1-9]') || fail "a rank was restarted"
expect 0 '"anomalies": ?\[\]' "$nexus" api list-anomalies

job=$("$nexus" job submit job.yaml)
"$nexus" job watch "$job" >/dev/null
matches=6 until_logged 30 'hash [0-9a-f]{16}' "$job"
[ "$(wc -l <<<"$found")" = 1 ] && [ "$found" = "$(hashes | sort -u)" ] || fail "expected $(hashes), found $found"
