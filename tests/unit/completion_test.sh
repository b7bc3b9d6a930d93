#!/usr/bin/env bash
# The shells complete commands and options. zsh and fish are tested if they are installed.
set -euo pipefail
export PATH=$1:$PATH
expect() { [ "$2" = "$3" ] || { echo "$1: expected \"$2\", got \"$3\""; exit 1; }; }

complete_in_bash() { bash -c 'source <(nexus completion bash); COMP_WORDS=(nexus "$@"); COMP_CWORD=$#; _nexus; echo "${COMPREPLY[*]}"' - "$@"; }
expect bash "submit show stack stop" "$(complete_in_bash job s)"
expect bash "--phase" "$(complete_in_bash job list --ph)"
expect bash "job" "$(complete_in_bash jo)"
expect bash "" "$(complete_in_bash job submit hello.y)" # the shell completes files

if command -v fish >/dev/null; then
    expect fish "show stack stop submit" "$(fish --no-config -c 'nexus completion fish | source; complete -C "nexus job s"' |
        cut -f 1 | paste -sd' ')"
fi
if command -v zsh >/dev/null; then
    # LeakSanitizer can wait for ever at the end of a command in a pipeline of zsh. bash has run the same code with it.
    export ASAN_OPTIONS=${ASAN_OPTIONS:-}:detect_leaks=0
    expect zsh "submit show stack stop" "$(zsh -fc 'compdef() { }; source <(nexus completion zsh)
        _describe() { print -l ${(P)2%%:*}; }; words=(nexus job s); CURRENT=3; _nexus' | paste -sd' ')"
    # As the packages install it, it must also answer the first time.
    folder=$(mktemp -d)
    trap 'rm -rf "$folder"' EXIT
    nexus completion zsh >"$folder/_nexus"
    expect zsh "submit show stack stop" "$(zsh -fc 'fpath=($1); autoload _nexus
        _describe() { print -l ${(P)2%%:*}; }; words=(nexus job s); CURRENT=3; _nexus' - "$folder" | paste -sd' ')"
fi
