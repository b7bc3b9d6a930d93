#!/usr/bin/env bash
# nexus job exec and nexus job forward reach a rank behind NAT, through the one port of a master.
# shellcheck disable=SC1091,SC2154,SC2016
. "$(dirname "$0")/internet.sh"
. "$(dirname "$0")/printed.sh"
. "$(dirname "$0")/tunnels.sh"

for n in 1 2 3; do
    add_public "m$n" "$n"
    drop_new "m$n" input tcp dport != 7443
done
add_public desk 21
add_public train 22
add_two_homes
new_cluster m1 198.51.100.1
add_master m1 m2 198.51.100.2
add_master m1 m3 198.51.100.3
admin() { on m1 nexus "$@"; }
add_worker w1
add_worker w2 --no-exec --no-forward
await_workers w1 w2
declare -A tokens
for name in ann:submitter bob:operator eve:viewer root:admin; do
    tokens[${name%:*}]=$(admin token create "${name%:*}" --role "${name#*:}" 2>/dev/null)
done
admin authority --output "$work/authority.pem"
login=(env NEXUS_AUTHORITY="$work/authority.pem" PYTHONPATH="$build/python" NEXUS_TOKEN="${tokens[ann]}"
    "NEXUS_API_ENDPOINT=https://198.51.100.2:7443,https://198.51.100.3:7443")
user() { at desk "${login[@]}" nexus "$@"; }
inside() { user job exec "$job" -- "$@"; }
check() { at desk "${login[@]}" /usr/bin/python3 "$root/tests/topologies/session_checks.py" "$nexus" "$job" "$@"; }
# behind NAME MACHINE ARGUMENT...: runs nexus in the background. Its log ends with its exit status.
behind() { start_at "$2" "$1" "${login[@]}" sh -c 'nexus "$@"; echo "status $?"' - "${@:3}"; }
# sleeps NAME MACHINE [OPTION...]: a session whose command has left a daemon with that name.
sleeps() {
    behind "$1" "$2" job exec "$job" "${@:3}" -- bash -c '(setsid bash -c "exec -a $0 sleep 600" &); exec sleep 600' "$1"
    until_true 60 "the session $1" pgrep -f "^$1 600"
}
await_gone() { until_true 90 "the end of $1" expect 1 "" pgrep -f "^$1 600"; }

cd "$work" || exit
cat >echo.py <<'P'
import socketserver
class Echo(socketserver.StreamRequestHandler):
    def handle(self):
        self.wfile.write(self.rfile.read())
class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address, request_queue_size = True, 128
Server(("127.0.0.1", 9001), Echo).serve_forever()
P
echo '{name: echo, command: [/usr/bin/python3, echo.py], files: [echo.py], env: {COLOUR: red}, restart: {delay: 100ms}}' >job.yaml
for n in 2 3; do
    until_true 60 "the last token on m$n" user job list --token "${tokens[root]}" --endpoint "https://198.51.100.$n:7443"
done
job=$(user job submit job.yaml --workers w1)
forbidden=$(user job submit job.yaml --workers w2)
until_true 60 "the rank" inside bash -c ': </dev/tcp/127.0.0.1/9001'

echo "== a client vanishes without a packet"
sleeps vanishes train
cut_off train

echo "== exec"
expect 7 "^red 0 echo.py$" inside sh -c 'echo $COLOUR $NEXUS_RANK *.py; exit 7'
expect 0 "^from bash$" inside <<<'echo from $0'
[ "$({ user job exec "$job" -n wc -c; cat; } <<<next | xargs)" = "0 next" ] || fail "-n reads the input"
expect 0 "^-r 7 -h$" user job exec "$job" echo -r 7 -h
expect 127 'cannot run "nothing" in the rank' inside nothing
expect 1 "No such file" inside cat "$work/job.yaml"
[ "$(inside sh -c 'echo out; echo error >&2; sleep 600 &' 2>errors)$(cat errors)" = outerror ] || fail "the outputs are mixed"
head -c 6M /dev/urandom >data
tar c data | inside tar x
inside tar c data | tar xO | cmp - data
into_full_disk() { inside echo x >/dev/full; }
into_closed_pipe() { inside yes | head -1; }
expect 74 "cannot write the output: No space" into_full_disk
expect 141 y into_closed_pipe
check terminal signals python
expect 0 "ann .*execJob.*$job.*rank 0: tar$" admin audit list --wide

echo "== no link shows its bytes"
behind flood desk job exec "$job" -- sh -c 'until [ -e seen ]; do yes plain-text | head -c 99999 >&2; sleep .1; done'
at m2 timeout 60 /usr/bin/python3 -IS - <<'P' || fail "a session is not encrypted"
import socket
with socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(3)) as wire:
    wire.bind(("wan", 3))
    seen = b""
    while len(seen) < 1000000:
        seen += wire.recv(1 << 17)
assert b"plain-text" not in seen
P
inside touch seen
await_printed flood "status 0"
rm "$dir/flood/node.log"

echo "== refusals"
for command in "exec $job" "forward $job 9001"; do
    read -ra words <<<"$command"
    expect 77 "only its owner and admins" user job "${words[@]}" --token "${tokens[bob]}"
    expect 77 "submitter" user job "${words[@]}" --token "${tokens[eve]}"
    expect 66 "has no rank 1" user job "${words[@]}" --rank 1
    until_true 60 "the refusal" expect 77 "owner forbids ${words[0]}" user job "${words[@]/$job/$forbidden}"
done
at w1 bash -c ': </dev/tcp/127.0.0.1/7500'
expect 75 "does not listen on port 7500; its ports: 9001$" user job forward "$job" 7500
expect 64 "PORT: expected" user job forward "$job" 80:80

echo "== a revoked token"
sleeps revoked desk --token "${tokens[root]}"
behind revoked-port desk job forward "$job" 9001 --port 0 --token "${tokens[root]}"
await_printed revoked-port leads
admin token revoke root
await_printed revoked "status 77"
await_printed revoked-port "status 77"
await_gone revoked
await_gone vanishes

echo "== sessions outlast the leader, and a forward also its own master"
behind forward desk job forward "$job" 9001
await_printed forward "127.0.0.1:9001 leads to port 9001 of rank 0 on worker w1"
check echoes
sleeps stays desk --endpoint https://198.51.100.3:7443
sleeps lost desk --endpoint https://198.51.100.2:7443
leads() { [ "$(admin status --json | field leader)" = "$1" ] || { admin master transfer --to "$1" && false; }; }
until_true 60 "m2 leads" leads m2
stop_process KILL "$(master_pid m2)"
await_printed lost "status 69"
await_gone lost
until_true 60 "another leader" admin kv put leader gone
check echoes
pgrep -f "^stays 600"

echo "== a session ends with its rank, and a forward finds the next attempt"
pkill -KILL --ns "$(pgrep -f "^stays 600")" --nslist net -f "^/usr/bin/python3 echo.py"
await_printed stays "the rank has ended"
await_gone stays
until_true 60 "the next attempt" inside sh -c 'test $NEXUS_ATTEMPT = 1'
check echoes budget
[ -z "$(find "$work" -name never)" ] || fail "a command has run without a client"
user job stop "$job"
await_printed forward "status 66"
