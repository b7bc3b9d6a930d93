# shellcheck shell=bash disable=SC2154
# What the tests of tunnels share. Source it after internet.sh.

# w1 and w2 are behind NAT at 198.51.100.11 and .12, and have the same private address.
add_two_homes() {
    local n
    for n in 1 2; do
        add_router "home$n" "1$n" 192.168.1
        add_private "home$n" "w$n" 192.168.1.10
    done
}
# has_path FROM TO KIND [VIA]: these are regular expressions.
has_path() { admin worker paths "$1" | grep -E "^$1 +$2 +$3 +${4:-}"; }
# The limit includes the first search for a better path, after a minute.
await_path() { until_true 100 "the path $*" has_path "$@"; }
# via_of FROM TO KIND: awaits that path, and prints its host or address.
# One list is not enough: it lacks a worker that needs a second to answer.
via_of() {
    until_true 100 "the path $*" save_path "$@"
    awk '{ print $4 }' "$work/path"
}
save_path() { has_path "$@" >"$work/path"; }
