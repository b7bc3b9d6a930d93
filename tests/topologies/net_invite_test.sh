#!/usr/bin/env bash
# nexus invite opens a cluster of nexus up while its job runs on, and homes join through one port with the printed line.
# shellcheck source=tests/topologies/internet.sh
. "$(dirname "$0")/internet.sh"
# shellcheck source=tests/topologies/printed.sh
. "$root/tests/topologies/printed.sh"
python_loads_library || { echo "skipped: Python cannot load a sanitized library"; exit 77; }

add_homes
add_name home.example.org 198.51.100.11
export NEXUS_DIR=$dir
admin() { on owner nexus "$@"; }
open_ports() { at owner ss -Hltn | awk '$4 !~ /127\./ { sub(/.*:/, "", $4); print $4 }'; }
admin up --detach --workers 2 --cpu 1

echo "== files that m1 lacks"
head -c 1000000 /dev/urandom >"$work/data"
printf '%s\n' "name: keeps" "files: [data]" "outputs: [copy]" "command: [cp, data, copy]" >"$work/keeps.yaml"
admin job submit "$work/keeps.yaml" --wait
start_training 2
advances 60
for chunk in "$dir"/m1/chunks/*; do
    until_true 30 "a second copy" test -e "$dir/m3/chunks/${chunk##*/}"
    rm "$chunk"
done

echo "== closed, and wrong addresses"
[ -z "$(open_ports)" ] || fail "the cluster is open before the invitation"
expect 65 "this cluster is closed.*nexus invite HOST" admin invite
expect 65 "nowhere.example.org.*Write the name or the IP address" admin invite nowhere.example.org
expect 73 "another program uses port 7400.*HOST:8443" admin invite home.example.org:7400
expect 0 "^m3 " admin master list

echo "== open"
wrong=$(admin invite 198.51.100.99 2>"$work/said")
expect 0 "TCP port 7443 of 198.51.100.99" cat "$work/said"
[ "$(open_ports)" = 7443 ] || fail "open are: $(open_ports)"
advances 60
expect_same_processes
admin job fetch keeps-1 "$work/fetched"
cmp "$work/data" "$(find "$work/fetched" -name copy)"
[ ! -e "$dir/m2" ] && [ ! -e "$dir/m3" ] || fail "the former masters are left"
advice="check the address, open the port, or send a new line"
expect 69 "$advice" on ann sh -c "$wrong"
line=$(admin invite home.example.org 2>/dev/null)
expect 69 "$advice" on ann sh -c "${line/-m 20/-m 1}" # the router drops it
forward_ports router-owner 192.168.1.10 tcp dport 7443
old=$(admin invite --valid 1 2>/dev/null)
sleep 2
expect 77 "has expired.*a new line" on ann sh -c "$old --name ann"

echo "== a system that is too old"
mkdir "$work/old" # a double of Debian 11
printf '#!/bin/sh\necho glibc 2.31\n' >"$work/old/getconf"
chmod +x "$work/old/getconf"
expect 69 "too old: it has glibc 2.31.*cmake/portable/build" on bob env PATH="$work/old:$PATH" sh -c "$line"
[ -z "$(ls -A "$work/homes/bob")" ] || fail "it has downloaded before it said so"

echo "== two homes train with the owner"
admin job stop "$job"
for friend in ann bob; do paste_on $friend "$line --name $friend --cpu 1 --share $root --share $work/steps:rw"; done
await_workers ann bob
expect 0 '^ann +net-198-51-100-12 ' admin worker list
foreign=$(grep -E 'lib(zmq|gnutls|curl)' "/proc/$(cat "$work/homes/ann/.local/share/nexus/ann/node.lock")/maps" || true)
[ -z "$foreign" ] || fail "the worker uses libraries that a bare machine lacks: $foreign"
start_training 4
advances 90

echo "== a guest gets a secret only from a user that trusts it"
admin job stop "$job"
echo dummy-key | admin secret set KEY
job=$(admin job submit --secret KEY --site net-198-51-100-12 --json -- sh -c 'printenv KEY | wc -c' | field id)
until_true 60 "the reason" expect 0 "until you run: nexus worker trust ann" admin job show "$job"
admin worker trust ann
until_true 60 "the secret" expect 0 "10$" admin job logs "$job"
expect 0 "^Guest +it gets no secrets" admin worker show bob

echo "== a line for one friend, who leaves with Ctrl-C"
expect 73 "there is a worker ann already" admin invite --name ann
named=$(admin invite --name eve 2>/dev/null)
add_private router-ann eve 192.168.1.20
expect 77 "is for the worker \"eve\"" on eve sh -c "$named --name other"
paste_on eve "$named"
await_workers eve
expect 77 "used up" on bob sh -c "$named --name other"
stop_process TERM "$(cat "$work/homes/eve/.local/share/nexus/$(hostname -s)/node.lock")"
until_true 60 "eve has left" expect 0 "^eve +[^ ]+ +stopped " admin worker list
admin worker remove eve

echo "== a machine with the same host name, which cannot install"
/usr/bin/python3 "$root/tests/topologies/wheels.py" "$work/wheels" tool 1
printf '# /// script\n# dependencies = ["tool"]\n# ///\nimport time, tool, nexus\ntime.sleep(600)\n' >"$work/needs.py"
for friend in ann bob; do admin worker drain $friend; done
needs=$(admin job submit "$work/needs.py" --ranks 1:4 --env PIP_NO_INDEX=1 --env PIP_FIND_LINKS="$work/wheels" --json | field id)
add_router router-cleo 14 192.168.1
for twin in cleo dan; do add_private router-cleo $twin "192.168.1.$((${#twin} + 10))"; done
until_true 240 "the owner's ranks" expect 0 "^ +1 +running" admin job show "$needs"
paste_on cleo "$line --cpu 1" # it does not see the wheels
nexus_as="admin" until_event 60 "rank 2 +waiting .*its requirements could not be installed"
paste_on dan "$line --cpu 1 --share $work/wheels"
until_true 60 "a rank on the second one" expect 0 "^ +2 +running +1 +0 +$(hostname -s)-2 " admin job show "$needs"
job=$needs

echo "== it stays open, and the master packs again when a machine asks"
admin job stop "$job"
admin down
expect 0 "open to other machines at https://home.example.org:7443" admin up --detach
await_workers w1 "$(hostname -s)"
expect 0 "the master packs its installation" on bob sh -c "$line --help"

echo "== closed again, as the manual says, and opened again"
admin down
sed -i -E 's/open_port: 7443/open_port: 0/' "$dir/m1/master.yaml"
admin up --detach
[ -z "$(open_ports)" ] || fail "the cluster is still open"
admin invite home.example.org >/dev/null
[ "$(open_ports)" = 7443 ] || fail "open are: $(open_ports)"

echo "== a cluster that is made anew"
admin down
rm -r "$dir"/{m1,w1,w2,*.yaml,root.key}
admin up --detach --workers 0
expect 69 "$advice" on cleo sh -c "$line"
line=$(admin invite home.example.org 2>/dev/null)
expect 73 "stop it with Ctrl-C" on cleo sh -c "$line"
stop_process TERM "$(cat "$work/homes/cleo/.local/share/nexus/$(hostname -s)/node.lock")"
paste_on cleo "$line"
await_workers "$(hostname -s)"
