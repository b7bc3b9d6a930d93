#!/usr/bin/env bash
# The printed commands set up two masters and a worker on machines that have only IPv6.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/internet.sh"
. "$(dirname "$0")/printed.sh"

add_public6 m1 1
add_public6 m2 2
add_public6 w1 11
drop_new m1 input tcp dport != 7443
drop_new m2 input tcp dport != 8443

new_cluster m1 2001:DB8:0::1
[[ $worker_command == *"'https://[2001:db8::1]:7443'"* ]] || fail "a shell would expand the address: $worker_command"
add_worker w1
add_master m1 m2 "[2001:db8::2]:8443"
until_true 60 "w1 joins" sees_worker m2 w1

on m1 nexus token create alice --role submitter >"$work/token" 2>/dev/null
until_true 30 "m2 accepts the token" expect 0 "has 2 masters" on w1 nexus login "https://[2001:db8::2]:8443" \
    --token-file "$work/token" --fingerprint "$(on m1 nexus fingerprint)"
runs_job w1 1
