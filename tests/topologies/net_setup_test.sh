#!/usr/bin/env bash
# Three masters and two workers are set up with the printed commands alone. Each master has one open port, and the
# first one is behind 1:1 NAT without hairpin.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/internet.sh"
. "$(dirname "$0")/printed.sh"

add_router office 1 10.0.0
add_private office m1 10.0.0.2
add_private office w1 10.0.0.3
forward_ports office 10.0.0.2
add_public m2 2
add_public m3 3
add_router home 12 192.168.1
add_private home w2 192.168.1.10
add_name m3.example.org 198.51.100.3
drop_new m1 input tcp dport != 7443
drop_new m2 input tcp dport != 443
drop_new m3 input tcp dport != 7443

new_cluster m1 198.51.100.1
has_printed m1 "TCP port 7443, and no other" || fail "the port is not named"
expect 0 "^m1 +voter +leader" on m1 nexus master list
[ "$(at m1 ss -Hltn | grep -vc '127\.0')" = 1 ] || fail "more than one port: $(at m1 ss -Hltn)"

# A worker in the master's network uses its private address.
add_worker w2
worker_command=${worker_command/198.51.100.1/10.0.0.2} add_worker w1
until_true 60 "w1 joins" sees_worker m1 w1
until_true 60 "w2 joins" sees_worker m1 w2

# The second master fails after it has got the root key. It is a learner, so the cluster keeps its majority.
command=$(on m1 nexus master invite https://198.51.100.2:443 2>/dev/null)
expect 0 "^invitation-m2 +admin" on m1 nexus token list
mkdir -p "$(master_dir m2)/master.yaml.new"
expect 74 "cannot write .*master.yaml" on m2 bash -c "$command"
rmdir "$(master_dir m2)/master.yaml.new"
expect 0 "^m2 +learner" on m1 nexus master list
expect 0 "version" on m1 nexus kv put while-joining yes

# Only that machine can repeat the command.
expect 77 "another machine has used the invitation" on m3 bash -c "$command"
[ ! -e "$(master_dir m3)" ] || fail "a refused master has left files"
paste_on m2 "$command"
await_printed m2 "m2 is a voter.*add a third master"
expect 77 "the invitation is used up" on m3 bash -c "$command"

add_master m1 m3 m3.example.org
[ "$(on m3 nexus master list | grep -c ' voter ')" = 3 ] || fail "not three voters: $(on m3 nexus master list)"
expect 0 "admin .* inviteMaster +m3 " on m1 nexus audit list
cmp "$(master_dir m1)/root.key" "$(master_dir m3)/root.key"

# Secrets stay in files that only their owner can read, and out of the ledger, the audit and the logs.
open=$(find_live "$work/homes" "$dir/m1/node.log" -type f -perm /077 \
    ! -name api-cert.pem ! -path '*/master.d/*/*')
[ -z "$open" ] || fail "others can read $open"
/usr/bin/python3 - "${command##* }" "$(master_dir m1)" "$dir" <<'P' || fail "a secret was stored"
import base64, pathlib, sys
invitation, master, logs = sys.argv[1], pathlib.Path(sys.argv[2]), pathlib.Path(sys.argv[3])
secrets = [base64.urlsafe_b64decode(invitation[-132:])[:32], bytes.fromhex((master / "root.key").read_text().split()[2])]
forms = secrets + [secret.hex().encode() for secret in secrets] + [invitation.encode(), b"nexus-api-"]
files = [path for path in [*master.glob("*/*"), *logs.glob("*/node.log")] if path.is_file()]
assert len(files) > 6, files
sys.exit(any(form in data for data in map(pathlib.Path.read_bytes, files) for form in forms))
P

# The user's commands continue without the first master. It starts again without an option, and prints no secret.
stop_process KILL "$(master_pid m1)"
until_true 60 "the other masters answer" on m1 nexus kv get while-joining
paste_on m1 "nexus master"
until_true 60 "m1 answers" on m1 nexus kv get while-joining --dir "$(master_dir m1)"
! has_printed m1 nexus-join- || fail "a restart has printed a token"

# So does a further master with its first command, and a worker without address and token.
stop_process TERM "$(master_pid m2)"
paste_on m2 "$command"
until_true 60 "m2 answers" on m2 nexus kv get while-joining
stop_process TERM "$(cat "$work/homes/w1/.local/share/nexus/w1/node.lock")"
paste_on w1 "nexus worker --name w1"
await_printed w1 "this worker is ready for work"
runs_job m1 2
