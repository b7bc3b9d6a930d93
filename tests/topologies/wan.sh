# Sites with slow links between them, for topology tests. Source it in place of lib.sh:
#
#   . "$(dirname "$0")/wan.sh"
#   start_wan hq home                  # two sites; in each the address 10.80.1.1, 10.80.2.1, ...
#   set_link home up rate_kbit=5000 delay_ms=20 queue_kib=256 loss_percent=1
#   at home COMMAND...                 # runs a command there
#   start_at home COMMAND...           # the same in the background, $! is its process; it ends with the test
#
# wan_emulator.c says what the rules mean. A site is a network namespace: its processes reach each
# other over the loopback device, without limits. The script runs in a user namespace, so it needs no root.
wan_missing() { echo "cannot emulate slow links: $*" >&2; exit 77; }
if [ "${WAN_INSIDE:-}" != yes ]; then
    [ -w /dev/net/tun ] || wan_missing "no access to /dev/net/tun"
    unshare -Urnm sh -c 'mount -t tmpfs tmpfs /run && ip tuntap add dev wan mode tun' 2>/dev/null ||
        wan_missing "this kernel has no user namespaces with TUN devices, or ip (iproute2) is missing"
    WAN_INSIDE=yes exec unshare -Urnm "$0" "$@"
fi
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
mount -t tmpfs tmpfs /run
ip link set lo up

declare -A wan_rules
wan_sites=() wan_started=()

# set_link SITE up|down RULE...: replaces the rules of that direction. Without a rule: a perfect link.
set_link() {
    wan_rules["$1 $2"]="${*:3}"
    write_wan_rules
}
# Both directions of a site's link lose everything, until it is mended.
cut_site() { wan_cut=$1 && write_wan_rules; }
mend_site() { wan_cut='' && write_wan_rules; }
write_wan_rules() {
    local link
    for link in "${!wan_rules[@]}"; do
        if [ "${link% *}" != "${wan_cut:-}" ]; then echo "$link ${wan_rules[$link]}"; fi
    done >"$work/wan.new"
    [ -z "${wan_cut:-}" ] || printf '%s loss_percent=100\n' "$wan_cut up" "$wan_cut down" >>"$work/wan.new"
    mv "$work/wan.new" "$work/wan"
}
at() { nsenter --net="/run/netns/$1" -- "${@:2}"; }
start_at() {
    nsenter --net="/run/netns/$1" -- "${@:2}" &
    wan_started+=($!)
}
finish_wan() {
    kill "${wan_started[@]}" 2>/dev/null
    for _ in {1..50}; do kill -0 "${wan_started[@]}" 2>/dev/null || break; sleep 0.1; done
    kill -9 "${wan_started[@]}" 2>/dev/null
}
at_exit finish_wan
address() { # SITE
    local i
    for i in "${!wan_sites[@]}"; do [ "${wan_sites[i]}" != "$1" ] || echo "10.80.$((i + 1)).1"; done
}

# Congestion control is cubic, the default of most systems, and programs cannot change it: BBR would make
# the tests too kind.
start_wan() {
    [ -x "$build/tests/wan_emulator" ] || fail "the emulator is missing: cmake --build $build --target wan_emulator"
    wan_sites=("$@")
    local site
    for site in "$@"; do
        ip netns add "$site"
        ip -n "$site" link set lo up
        ip -n "$site" tuntap add dev wan mode tun
        ip -n "$site" link set wan up txqueuelen 5000
        ip -n "$site" addr add "$(address "$site")/32" dev wan
        ip -n "$site" route add 10.80.0.0/16 dev wan congctl lock "${WAN_CONGESTION:-cubic}"
    done
    write_wan_rules
    # Linux divides the processors among sessions. With its own session, the emulator keeps its rates on a busy machine.
    setsid "$build/tests/wan_emulator" "$work/wan" "${WAN_SEED:-1}" "$@" >"$work/wan.log" &
    wan_pid=$!
    wan_started+=($!)
}

# ---- a cluster over the sites ------------------------------------------------------------------
#   start_masters hq hq hq             # m1 to m3, each in its site; "$nexus" is now a client in the first
#                                      # $wan_master_settings has further lines of their configuration
#   start_worker home w1               # joins with a token, and hosts aggregators
start_masters() {
    local sites=("$@") i token key link api
    token=$(head -c 16 /dev/urandom | od -An -tx1 | tr -d ' \n')
    mkdir -p -m 700 "$dir"
    "$nexus" root "$dir/root.key" >/dev/null
    printf 'token: %s\nauthority: %s\nendpoints:\n' "$token" "$dir/authority.pem" >"$dir/client.yaml"
    chmod 600 "$dir/client.yaml"
    wan_masters=''
    for i in "${!sites[@]}"; do
        mkdir -m 700 "$dir/m$((i + 1))"
        key=$("$nexus" key "$dir/m$((i + 1))/node.key" | grep -oE '[0-9a-f]{64}')
        link=tcp://$(address "${sites[i]}"):$((7401 + i)) api=https://$(address "${sites[i]}"):$((7441 + i))
        wan_masters+="  - {name: m$((i + 1)), key: $key, endpoint: '$link', api: '$api'}"$'\n'
        echo "  - $api" >>"$dir/client.yaml"
    done
    for i in "${!sites[@]}"; do start_master "${sites[i]}" "$((i + 1))" "$token"; done
    cat "$dir"/m?/api-cert.pem >"$dir/authority.pem"
    printf '#!/bin/sh\nexec nsenter --net=/run/netns/%s -- "%s" "$@"\n' "${sites[0]}" "$nexus" >"$work/nexus"
    chmod +x "$work/nexus"
    nexus=$work/nexus
    until_true 60 "a leader" "$nexus" status
}
start_master() { # SITE NUMBER TOKEN
    local host
    host=$(address "$1")
    echo "$(printf %s "$3" | b2sum -l 256 | cut -d' ' -f1) test admin" >"$dir/m$2/api-tokens"
    chmod 600 "$dir/m$2/api-tokens"
    cat >"$dir/m$2/master.yaml" <<YAML
name: m$2
site: $1
dir: $dir/m$2
bind: tcp://$host:$((7400 + $2))
root: $dir/root.key
api: {bind: $host, port: $((7440 + $2))}
log: {file: $dir/m$2/node.log}
${wan_master_settings:-}
masters:
$wan_masters
YAML
    start_at "$1" "$nexus" master --config "$dir/m$2/master.yaml"
    until_true 30 "m$2's certificate" test -s "$dir/m$2/api-cert.pem"
}

start_worker() { # SITE NAME [CORES]
    local host
    host=$(address "$1")
    mkdir -m 700 "$dir/$2"
    "$nexus" worker token --site "$1" >"$dir/$2/token"
    cat >"$dir/$2/worker.yaml" <<YAML
name: $2
site: $1
dir: $dir/$2
token: $dir/$2/token
resources: {cpu: ${3:-2}}
lane: {bind: "tcp://$host:*"}
log: {file: $dir/$2/node.log}
masters:
$wan_masters
YAML
    start_at "$1" "$build/nexus" worker --config "$dir/$2/worker.yaml"
}
workers_are_up() { # NAME...
    local name list
    list=$("$nexus" worker list) || return 1
    for name in "$@"; do grep -qE "^$name +[^ ]+ +active +yes" <<<"$list" || return 1; done
}

# start_training RANKS FLOATS: a job of trainer.c, whose steps appear in $work/out.RANK. end_training ends it.
start_training() {
    cat >"$work/training.yaml" <<YAML
name: training
command: [sh, -c, 'exec "$build/tests/trainer" $2 "$work/end" >>"$work/out.\$NEXUS_RANK"']
gang: {min: $1}
resources: {cpu: 2}   # a whole worker: there is no room elsewhere
placement: spread
restart: {attempts: 3}
aggregation: {shards: $1}
YAML
    training=$("$nexus" job submit "$work/training.yaml")
    until_true 60 "the first steps" grep -q "^step 3$" "$work/out.0"
}
end_training() {
    touch "$work/end"
    "$nexus" job watch "$training" >/dev/null || fail "the training: $("$nexus" job show "$training")"
}
