#!/usr/bin/env bash
# Two workers reach nothing but a proxy, which connects only to the API port. They cannot resolve the master's name.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/internet.sh"

add_public server 1
add_public proxy 2
for n in 1 2; do
    add_router "office$n" "1$n" "192.168.$n"
    add_private "office$n" "w$n" "192.168.$n.10"
    drop_new "office$n" forward ip daddr != 198.51.100.2
done
cp "$work/hosts" "$work/no-names"
add_name master.example 198.51.100.1
start_master server master.example
start_proxy proxy 7443

cat >"$work/nexus" <<END
#!/bin/sh
exec unshare --mount sh -c 'mount --bind "$work/no-names" /etc/hosts && exec "$nexus" "\$@"' - "\$@"
END
chmod +x "$work/nexus"
nexus=$work/nexus

expect 1 'failed +name +cannot resolve master.example.*set https_proxy' at w1 "$nexus" doctor "$url"
export HTTPS_PROXY=198.51.100.2:8888
expect 1 'failed +proxy +the proxy at 198.51.100.2:8888 answered 403 .*permit CONNECT to port 443' \
    at w1 "$nexus" doctor https://master.example
report=$(at w1 "$nexus" doctor master.example) || fail "$report"
for line in 'ok +name .*leaves that to the proxy' 'ok +link +CurveZMQ passes through the proxy' \
    'ok +certificate +from "Nexus cluster' 'sees 198.51.100.2, not 192.168.1.10'; do
    expect 0 "$line" echo "$report"
done

start_worker w1 office1
start_worker w2 office2
await_workers w1 w2
start_training 2
advances 60
expect_same_processes
