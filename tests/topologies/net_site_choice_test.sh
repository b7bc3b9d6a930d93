#!/usr/bin/env bash
# Workers join with a token that names no site. Those near the master share its site. Those that reach it only through
# a proxy have no near node, so they get the site of their public address.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/internet.sh"

add_public server 1
add_public proxy 2
add_public near 3
add_router office 11 192.168.1
for n in 1 2 3; do add_private office "w$n" "192.168.1.1$n"; done
drop_new office forward ip daddr != 198.51.100.2
start_master server 198.51.100.1
start_proxy proxy 7443
until_true 30 "the master's site" expect 0 '^cloud .* m1 ' admin site list

start_worker near ''
export HTTPS_PROXY=198.51.100.2:8888
start_worker w1 ''
start_worker w2 ''
await_workers w1 w2 # else they might follow w3, which has the same public address
start_worker w3 '' --site attic
unset HTTPS_PROXY
await_workers near w3
for row in 'near +cloud' 'w1 +net-198-51-100-2' 'w2 +net-198-51-100-2' 'w3 +attic'; do
    expect 0 "^$row " admin worker list
done
expect 0 'joins the site net-198-51-100-2.*--site' cat "$dir/w1/node.log"
