#!/usr/bin/env bash
# Dependencies point downward, and actors include no other actor's header.
set -euo pipefail
cd "$(dirname "$0")/../.."
bad=0
check() { # DIRECTORY PATTERN: no file there may include that
    local found
    [ -d "$1" ] || { echo "there is no folder $1"; bad=1; return; }
    if found=$(grep -rnE "#include +\"($2)" "$1" --include='*.[ch]'); then
        echo "$found"
        bad=1
    fi
}
check runtime '(transport|storage|actors|bindings|cli)/'
check transport '(storage|actors|bindings|cli)/'
check storage '(transport|actors|bindings|cli)/'
check actors '(bindings|cli)/'
check bindings 'cli/'

check_layers() { # DIRECTORY LAYER...: each folder there includes only itself and the folders of earlier layers
    local parent=$1 permitted='' layer folder
    for layer in "${@:2}"; do
        for folder in $layer; do
            check "$parent/$folder" "$parent/($(ls "$parent" | grep -vxE "$permitted$folder" | paste -sd'|'))[/\"]"
        done
        permitted+="${layer// /|}|"
    done
    for folder in "$parent"/*/; do
        [[ "|$permitted" = *"|$(basename "$folder")|"* ]] || { echo "$folder is in no layer"; bad=1; }
    done
}
check_layers cli 'client launcher' common setup 'access autoscale cluster job simulate worker' local manual
[ "$(echo cli/*.[ch])" = cli/main.c ] || { echo "a command belongs in a folder of cli"; bad=1; }
check_layers actors/protocol messages rules tables
for folder in messages rules; do
    check actors/protocol/$folder 'storage/tables|runtime/(behaviour|clock)'
done
# The Raft core knows no actor, no message and no file.
check actors/election/raft 'runtime/(behaviour|host|message|record|runtime)|actors/(protocol|election/[a-z_]+\.h)'
# A rank and a shard know each other only by messages, and the loops over elements know neither.
check actors/aggregator/kernels 'actors/aggregator/(contributor|shard|cuda)/|transport/|runtime/behaviour'
check actors/aggregator/contributor 'actors/aggregator/shard/'
check actors/aggregator/shard 'actors/aggregator/contributor/'
# The API's operations know nothing about HTTP.
check actors/gateway/api 'actors/gateway/http/'
# What all servers of the API share does not depend on one of them.
check actors/gateway/access 'actors/gateway/(api|http|tls)/'
check actors/gateway/tls 'actors/gateway/(access|api|http|grpc|server)/'
check actors/gateway/server 'actors/gateway/(api|http|grpc)/'
# The product does not contain the simulator.
for folder in actors transport storage bindings runtime/record; do
    check $folder 'runtime/simulator/'
done
for actor in actors/*/; do
    name=$(basename "$actor")
    # protocol is what all share; node puts the others together.
    case $name in node | protocol) continue ;; esac
    others=$(ls actors | grep -vE "^($name|protocol)$" | paste -sd'|')
    # The communicator runs beside the contributor in a rank, and shares its kernels and deadlines.
    [ "$name" != collective ] || others="${others/aggregator|/}|aggregator/shard"
    # The gateway converts the tensors of a download with the same kernels.
    [ "$name" != gateway ] || others="${others/aggregator|/}|aggregator/(shard|contributor|coordinator|cuda)"
    check "$actor" "actors/($others)/"
done
check actors/protocol 'actors/(agent|aggregator|election|executor|gateway|ledger|node|registry|scheduler|snapshots)/'
# The hash function FNV exists once: no other file of the product has its prime, of 64 or 32 bits.
if grep -rniE '100000001b3|1099511628211|0x0?1000193|16777619' actors bindings cli runtime storage transport \
    --include='*.[ch]' --include='*.cu' | grep -v '^runtime/fnv\.c:'; then
    bad=1
fi
exit $bad
