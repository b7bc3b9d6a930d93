#!/usr/bin/env bash
# The programs in tests/interfaces use each public interface as the manual teaches it, and print their results.txt.
# If one must change, users' programs break too: that needs a gain for users, and a step in the changelog.
# shellcheck source=tests/topologies/lib.sh
. "$(dirname "$0")/lib.sh"

programs=$root/tests/interfaces/basics
PATH=$build:$PATH
export PYTHONDONTWRITEBYTECODE=1
cd "$work"
mkdir printed
# free_ports COUNT: use them at once, because the kernel may give them to a rank.
free_ports() {
    /usr/bin/python3 -c '
import socket, sys
print(*(one.getsockname()[1] for one in [socket.create_server(("127.0.0.1", 0)) for _ in range(int(sys.argv[1]))]))' "$1"
}
read -r port api_port <<<"$(free_ports 2)"
"$programs/cluster.sh" "$port" "$api_port" >/dev/null &
at_exit "kill $!; wait $!"

compile() { cc "$programs/$1.c" -I"$build/include" "${@:2}"; }
library=(-L"$build" -lnexus "-Wl,-rpath,$build")
compile train "${library[@]}" -o train
compile elastic "${library[@]}" -o elastic
compile embed "${library[@]}" -lczmq -o embed
compile plugin -shared -fPIC -o plugin.so
protoc -I"$programs" --python_out=. --grpc_out=. --plugin=protoc-gen-grpc="$(command -v grpc_python_plugin)" nexus.proto
until_true 60 "the worker" expect 0 '"alive": ?true' nexus worker list --json

declare -A jobs
jobs[train]=$(nexus job submit train --ranks 2 --cpu 0.1)
jobs[elastic]=$(nexus job submit elastic --ranks 1:1 --cpu 0.1)
for name in arrays diloco ddp backend; do
    jobs[$name]=$(nexus job submit "$programs/$name.py" --ranks 2 --cpu 0.1 --env PYTHONDONTWRITEBYTECODE=1 \
        --env "PATH=$(dirname "${TORCH_PYTHON:-/usr/bin/python3}"):/usr/bin:/bin")
done

access=("127.0.0.1:$api_port" "$dir/m1/api-cert.pem" "$(sed -n 's/^token: //p' "$dir/client.yaml" | tr -d '"')")
"$programs/command.sh" >printed/command
"$programs/https.sh" "${access[@]}" >printed/https
PYTHONPATH=$work /usr/bin/python3 "$programs/grpc_client.py" "${access[@]}" >printed/grpc
PYTHONPATH=$build/python /usr/bin/python3 "$programs/client.py" >printed/client
./embed "$work/embedded" "$(free_ports 1)" >printed/embed

nexus plugin add greeting greeting.key >/dev/null
nexus plugin run ./plugin.so --key greeting.key 2>plugin.log &
at_exit "kill $!; wait $!"
greet() { curl -fsS --cacert "${access[1]}" -H "Authorization: Bearer ${access[2]}" "https://${access[0]}/api/v1/custom/greeting"; }
until_true 60 "the plugin" greet
greet >printed/plugin

for name in "${!jobs[@]}"; do
    nexus job watch "${jobs[$name]}" --timeout 300 >/dev/null || fail "$name fails: $(nexus job logs "${jobs[$name]}")"
    nexus job logs "${jobs[$name]}" --rank 0 | grep -v '^nexus: ' >"printed/$name"
done
for result in printed/*; do echo "== ${result#*/}"; cat "$result"; done | diff -u "$programs/results.txt" - ||
    fail "the results of basics differ"

for folder in jobs resume models; do
    programs=$root/tests/interfaces/$folder
    [ ! -e "$programs/known.c" ] || compile known "${library[@]}" -o known
    PATH=$(dirname "${TORCH_PYTHON:-/usr/bin/python3}"):$PATH PYTHONPATH=$build/python "$programs/command.sh" "${access[@]}" |
        diff -u "$programs/results.txt" - || fail "the results of $folder differ"
done
