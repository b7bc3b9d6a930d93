#!/usr/bin/env bash
# Users and workers know only one DNS name for three masters, and cannot reach the masters' own addresses.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/internet.sh"
. "$(dirname "$0")/printed.sh"

for n in 1 2 3; do
    add_public "m$n" "$n"
    ip -n "m$n" addr add "198.51.100.10$n" dev wan
    ip route add "198.51.100.10$n" dev "to-m$n"
    add_name cluster.example.org "198.51.100.10$n"
    drop_new "m$n" input tcp dport != 7443
done
add_public user 20
add_public w1 21
add_public w2 22
for machine in user w1 w2; do drop_new $machine output ip daddr 198.51.100.1-198.51.100.3; done

new_cluster m1 198.51.100.1 --api-name cluster.example.org
[[ $worker_command == *" https://cluster.example.org:7443 "* ]] || fail "workers do not get the name: $worker_command"
add_master m1 m2 198.51.100.2
add_master m1 m3 198.51.100.3
add_worker w1

on m1 nexus token create alice --role operator >"$work/token" 2>/dev/null
fingerprint=$(on m1 nexus fingerprint)
log_in() { on user nexus login "https://$1:7443" --fingerprint "$fingerprint" --token-file "$work/token"; }
until_true 60 "the master knows the token" expect 0 "has 1 master " log_in cluster.example.org
until_true 60 "w1 joins" sees_worker user w1

# The first address accepts connections, but its master is frozen.
kill -STOP "$(master_pid m1)"
until_true 60 "another leader" on m2 nexus kv put frozen yes
add_worker w2
expect 0 "You are alice" log_in cluster.example.org
expect 0 "^yes" on user nexus kv get frozen
expect 0 "^b'yes' b'yes'$" on user env PYTHONPATH="$build/python" /usr/bin/python3 -c '
import asyncio, nexus
print(nexus.Client().get_entry("frozen").data, asyncio.run(nexus.AsyncClient().get_entry("frozen")).data)'
start_at user dashboard env HOME="$work/homes/user" nexus dashboard --port 8080
await_printed dashboard "127.0.0.1:8080"
at user curl -sSf --max-time 30 http://127.0.0.1:8080/livez
until_true 60 "w2 joins" sees_worker user w2

# A name can be added later, and removed.
stop_process KILL "$(master_pid m1)"
add_name other.example.org 198.51.100.101
names() { openssl x509 -noout -ext subjectAltName -in "$(master_dir m1)/api-cert.pem"; }
restart() {
    paste_on m1 "nexus master $*"
    until_true 60 "m1 answers" on m1 nexus status --dir "$(master_dir m1)"
}
restart --api-name other.example.org
expect 0 "cluster.example.org.*other.example.org" names
expect 0 "^yes" on user nexus kv get frozen --endpoint https://other.example.org:7443
stop_process TERM "$(master_pid m1)"
sed -i -E 's/, *other.example.org//; /- other.example.org/d' "$(master_dir m1)/master.yaml"
restart
expect 77 "is not trusted" on user nexus kv get frozen --endpoint https://other.example.org:7443
