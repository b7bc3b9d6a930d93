#!/usr/bin/env bash
# Mistakes and accidents while a master is set up: each gets a clear error, and nothing is lost or half done.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/internet.sh"
. "$(dirname "$0")/printed.sh"

add_public m1 1
add_public m2 2
try() { on m1 timeout 60 nexus master "$@"; }

for host in "a b" "a;b" http://a a:70000 a: 10.0.0.300 a..b "[::1" https://a/api fe80::1%wan; do
    expect 65 "--new: expected HOST or HOST:PORT" try --new "$host"
done
expect 65 "cannot connect to 0.0.0.0" try --new 0.0.0.0
expect 65 "--api-name: expected one DNS name" try --new a --api-name b:443
expect 64 "start a cluster with nexus master --new HOST" try
expect 64 "cannot be combined" try --new a --config master.yaml
expect 64 "cannot be combined" try --new a --join a
expect 65 "nexus master invite HOST prints" try --join a
expect 77 "may not listen on port 443.*--new a:7443" on m1 unshare --map-root-user nexus master --new a:443
expect 75 "File too large" on m1 prlimit --fsize=1000000000 nexus master --new 198.51.100.1:8443 --dir "$work/limited"

# Other programs have the usual ports.
start_at m1 other /usr/bin/python3 -c '
import signal, socket
servers = [socket.create_server(("", port)) for port in (7400, 7443, 7444)]
print("listening", flush=True)
signal.pause()'
await_printed other listening
expect 73 "another program uses port 7443.*--new a:8443" try --new a
[ -z "$(ls -A "$work/homes/m1")" ] || fail "a failed command has left files"

# The directory of another node stays as it is.
mkdir "$work/node"
nexus root "$work/node/root.key"
expect 73 "root.key belongs to another node" try --new a:8443 --dir "$work/node"

# The first attempt fails half-way.
mkdir -p "$(master_dir m1)/master.yaml.new"
expect 74 "cannot write .*master.yaml" try --new 198.51.100.1:8443
rmdir "$(master_dir m1)/master.yaml.new"
new_cluster m1 198.51.100.1:8443
first=$(on m1 nexus fingerprint)
on m1 nexus kv put kept yes
expect 73 "another node runs in this directory" try --new 198.51.100.1:8443
expect 73 "has the master at https://198.51.100.1:8443" try --new b:8443

# A crash after the first token was created, and before the user had it.
stop_process KILL "$(master_pid m1)"
touch "$(master_dir m1)/unfinished"
on m1 nexus logout
new_cluster m1 198.51.100.1:8443
expect 0 "^yes" on m1 nexus kv get kept

# A second cluster gets a context of its own.
start_at m1 second env HOME="$work/homes/m1" nexus master --new 198.51.100.1:9443 --dir "$work/second"
await_printed second "in the new context at-198.51.100.1"
[ "$(on m1 nexus fingerprint)" != "$first" ] || fail "commands do not use the new cluster"
expect 0 "^yes" on m1 nexus kv get kept --context default
on m1 nexus context use default

# Invitations.
on m1 nexus token create ops --role operator >"$work/token" 2>/dev/null
expect 77 "needs admin" on m1 nexus master invite 198.51.100.2 --token "$(cat "$work/token")"
expect 73 "m1 is a master already" on m1 nexus master invite 198.51.100.2 --name m1
invite() { on m1 nexus master invite 198.51.100.2 "$@" 2>/dev/null; }
join() { on m2 timeout 60 bash -c "$1"; }
short=$(invite --valid 1 --name short)
command=$(invite)
expect 65 "cut short or changed" join "${command%?}"
expect 65 "expected an invitation" join "${command% *} ${worker_command##* }"
expect 65 "this is an invitation for a master" on m2 nexus worker --master https://198.51.100.1:8443 --token "${command##* }"
expect 65 "join token: cut short" join "${worker_command%% --token *} --token $(cut -c 1-68 <<<"${worker_command##* }")"
expect 77 "another authority.*Nothing was sent" join "${command/.1:8443/.1:9443}"
expect 73 "master m1 has the same address" join "${command/198.51.100.2:8443/198.51.100.1:8443}"
at m2 nft "add table inet closed
    add chain inet closed in { type filter hook input priority filter; }
    add rule inet closed in tcp dport 8443 reject with tcp reset"
expect 65 "m1 cannot connect to the new master at 198.51.100.2:8443: connection refused" join "$command"
expect 73 "has the master m1 of an existing cluster" on m1 bash -c "$command"
expect 77 "does not know this token" on m1 nexus status --token "${command##* }"
on m1 nexus token revoke invitation-m2
expect 77 "was revoked" join "$command"
until_true 30 "the invitation expires" expect 77 "has expired" join "$short"
[ ! -e "$(master_dir m2)" ] || fail "a refused master has left files"
[ "$(on m1 nexus master list | grep -c '^m[0-9] ')" = 1 ] || fail "a refused master was added"
