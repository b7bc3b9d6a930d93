#!/usr/bin/env bash
# The official Python client of gRPC calls a cluster, with code that protoc makes from nexus reference --proto.
. "$(dirname "$0")/lib.sh"
dir=$work/nexus-cluster # where the guide's example looks
export NEXUS_DIR=$dir
PATH=$build:$PATH
start_cluster --masters 3 --workers 2

# blocks LANGUAGE: prints the code blocks of the manual's page.
blocks() {
    awk -v begin="\`\`\`${1:-}" '/^```/ { fenced = !fenced; wanted = fenced && $0 == begin; next } wanted' \
        "$root/docs/api/grpc.md"
}
address=127.0.0.1:$(sed -n 's/^ *grpc_port: //p' "$dir/m1/master.yaml")
token=$(sed -n 's/^token: //p' "$dir/client.yaml" | tr -d \'\")
client=$(cd "$(dirname "$0")" && pwd)/grpc_client.py
cd "$work"
blocks >code.sh
. ./code.sh
blocks python >hello.py
expect 0 " hello$" /usr/bin/python3 hello.py "$address" "$token"
export PYTHONPATH=$work:$build/python:$root/tests/python PYTHONDONTWRITEBYTECODE=1
/usr/bin/python3 "$client" "$address" "$dir/authority.pem" "$token"

# A client that watches the health learns that the master has lost the majority, and that it is back.
/usr/bin/python3 "$client" "$address" "$dir/authority.pem" "$token" watch >health 2>/dev/null &
health_is() { [ "$(tail -n 1 health)" = "$1" ]; }
until_true 60 "the first status" health_is serving
kill -STOP "$(pid_of m2)" "$(pid_of m3)"
until_true 60 "the loss of the majority" health_is "not serving"
kill -CONT "$(pid_of m2)" "$(pid_of m3)"
until_true 60 "a leader" health_is serving
kill %1

# nexus status shows the address.
until_true 60 "the address in the status" expect 0 "m1 .* $address" "$nexus" status

# A cluster that an older version has made has no ports for gRPC: nexus up chooses them.
"$nexus" down >/dev/null
sed -i '/^ *grpc_port:/d' "$dir"/m?/master.yaml
sed -i -E 's/(, [0-9]+){3}\]/]/' "$dir/cluster.yaml"
"$nexus" up --detach >/dev/null
address=127.0.0.1:$(sed -n 's/^ *grpc_port: //p' "$dir/m1/master.yaml")
until_true 60 "the address in the status" expect 0 "m1 .* $address" "$nexus" status
