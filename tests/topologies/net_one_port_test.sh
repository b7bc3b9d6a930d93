#!/usr/bin/env bash
# The firewalls of three masters have one open port, that of the API. It serves Raft, workers, REST and gRPC, while
# anonymous connections are closed. The configuration still names the closed port 7400.
# shellcheck disable=SC1091,SC2034,SC2154
. "$(dirname "$0")/internet.sh"
client=(/usr/bin/python3 "$root/tests/topologies/door_client.py")

"$nexus" root "$work/root.key" >/dev/null
admin_token=$(od -An -N32 -tx1 /dev/urandom | tr -d ' \n')
for n in 1 2 3; do
    add_public "m$n" "$n"
    drop_new "m$n" input tcp dport != 8443
    mkdir -m 700 "$dir/m$n"
    key=$("$nexus" key "$dir/m$n/node.key" | grep -oE '[0-9a-f]{64}')
    echo "  - {name: m$n, key: '$key', endpoint: 'tcp://198.51.100.$n:7400', api: 'https://198.51.100.$n:8443'}"
done >"$work/masters"
for name in m1 m2 m3; do
    (umask 077 && echo "$(printf %s "$admin_token" | b2sum -l 256 | cut -d ' ' -f 1) admin admin" >"$dir/$name/api-tokens")
    printf '%s\n' "name: $name" "dir: $dir/$name" "root: $work/root.key" "bind: tcp://0.0.0.0:7400" \
        "api: {bind: 0.0.0.0, port: 8443}" "masters:" | cat - "$work/masters" >"$dir/$name/master.yaml"
    start_at "$name" "$name" "$nexus" master --config "$dir/$name/master.yaml"
done
desk=m1 url=https://198.51.100.1:8443 admin_url=https://localhost:8443
until_true 40 "a leader" admin kv put key value

add_router home 12 192.168.1
add_private home w1 192.168.1.10
at w1 "${client[@]}" anonymous 198.51.100.1:8443 >"$work/anonymous" &
anonymous=$!
until_true 30 "the anonymous connections" grep -q open "$work/anonymous"

# A worker and clients with the same address get in. The masters know that address.
start_worker w1 home
await_workers w1
for name in m1 m2 m3; do
    until_true 30 "$name sees the worker" grep -E 'peer connected.* peer=w1 .*address=198\.51\.100\.12$' "$dir/$name/node.log"
done
rest=(curl -sS --cacert "$dir/m1/api-cert.pem" -H "Authorization: Bearer $admin_token")
until_true 30 "REST" expect 0 '"w1"' at w1 "${rest[@]}" "$url/api/v1/workers"
until_true 60 "gRPC" expect 0 '^serving$' at w1 "${client[@]}" grpc 198.51.100.1:8443 "$dir/m1/api-cert.pem"
if has_ipv6; then
    add_address6 m1 1
    add_public6 laptop 20
    at m1 nft insert rule inet firewall input meta l4proto ipv6-icmp accept
    until_true 30 "REST over IPv6" \
        expect 0 '"w1"' at laptop "${rest[@]}" --connect-to '::[2001:db8::1]:' "$url/api/v1/workers"
fi

# A copy of the worker is told the real addresses of both.
add_public other 13
while_paused w1 cp -a "$dir/w1" "$work/copy"
sed -i "s|$dir/w1|$work/copy|" "$work/copy/worker.yaml"
expect 80 'connected from 198\.51\.100\.12:[0-9]+, and this process from 198\.51\.100\.13:[0-9]+' \
    at other timeout 30 "$nexus" worker --config "$work/copy/worker.yaml"

wait "$anonymous" || fail "anonymous connections were not closed in time"
! grep '127\.77\.' "$dir"/*/node.log || fail "a log names the alias of a peer"

# The other two masters have a majority through their doors.
kill -9 "$(pid_of m1)"
write_at_m2() {
    NEXUS_TOKEN=$admin_token NEXUS_AUTHORITY=$dir/m2/api-cert.pem NEXUS_API_ENDPOINT=https://198.51.100.2:8443 \
        at w1 "$nexus" kv put key other
}
until_true 30 "a write without m1" write_at_m2
