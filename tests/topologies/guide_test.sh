#!/usr/bin/env bash
# The examples of the guide work: a script, a job file, the key-value store, the API.
. "$(dirname "$0")/lib.sh"

dir=$work/nexus-cluster # where `nexus up` puts it, and the guide's examples look
export NEXUS_DIR=$dir
PATH=$build:$PATH
start_cluster --masters 3 --workers 2 --sites 1 >"$work/up"
cd "$work"

# blocks HEADING [LANGUAGE]: prints the code blocks of the section, or of the page with this title.
blocks() {
    awk -v section="$1" -v begin="\`\`\`${2:-}" '
        /^```/ { fenced = !fenced; wanted = fenced && inside && $0 == begin; next }
        !fenced && /^# / { inside = page = $0 == "# " section }
        !fenced && /^##+ / { inside = page || $0 == "## " section }
        wanted' "$root"/docs/{use,api}/*.md
}

# follow SECTION: runs each line after a "$ ", and compares its output with the next lines of the guide. Numbers, and
# the text that "..." replaces, may differ.
follow() {
    local line command="" expected="" version=112
    check() {
        [ -n "$command" ] || return 0
        local said
        said=$(eval "${command//112/$version}" 2>&1) || true
        [[ $said != "version "* ]] || version=${said#version }
        [[ $expected == *...* ]] && expected="" said=""
        [ "$(plain "$said")" = "$(plain "$expected")" ] || fail "$command: the guide shows: $expected; it says: $said"
    }
    plain() { sed -E 's/[0-9]+/N/g; s/ +/ /g; s/ $//' <<<"$1"; }
    while IFS= read -r line; do
        if [[ $line == "$ "* ]]; then
            check
            command=${line#$ } expected=""
        else
            expected+=${expected:+$'\n'}$line
        fi
    done < <(blocks "$1"; echo "$ true")
    check
}

blocks "Your files" python >pi.py
follow "Your files"
[ "$(phase pi-1)" = succeeded ] || fail "pi-1 is $(phase pi-1)"
blocks "The job file" yaml >hello.yaml
follow "The job file"
[ "$(phase hello-2)" = succeeded ] || fail "hello-2 is $(phase hello-2)"
[ -n "$(blocks "Key-value store")" ] || fail "the manual has no examples of the key-value store"
follow "Key-value store"

curl() { command curl --fail-with-body "$@" || [ $? = 28 ]; } # 28: --max-time ends a stream
blocks "HTTPS API" >api.sh
[ "$(grep -c ^curl api.sh)" -ge 3 ] || fail "the guide has no examples of the API"
. ./api.sh >said
for text in '"leader":"m' '"id":"hello-3"' '"key":"runs/17/server"'; do
    grep -q "$text" said || fail "the examples of the API don't say $text: $(cat said)"
done
