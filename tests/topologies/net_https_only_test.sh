#!/usr/bin/env bash
# The firewall of an office passes only HTTPS, which it decrypts and signs anew (nginx). Two such offices train.
# In the second one, the way to that firewall leads through a proxy.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/internet.sh"
command -v nginx >/dev/null || { echo "nginx is missing" >&2; exit 77; }

# inspect ROUTER PORT [DIRECTIVE...]: its nginx gets all connections to that port.
inspect() {
    local home=$work/$1-$2
    mkdir "$home"
    cat >"$home/nginx.conf" <<END
user root; daemon off; master_process off; pid $home/pid; events {}
http {
    access_log off; $(printf "%s_temp_path $home; " client_body proxy fastcgi uwsgi scgi)
    server { listen $2 ssl default_server; ssl_reject_handshake on; }
    server {
        listen $2 ssl; server_name master.example;
        ssl_certificate $work/firewall.pem; ssl_certificate_key $work/firewall.key;
        location / { proxy_pass https://198.51.100.1; proxy_http_version 1.1; ${*:3} }
    }
}
END
    start_at "$1" "nginx-$1-$2" nginx -e stderr -c "$home/nginx.conf"
    at "$1" nft "add rule ip nat inward iifname lan tcp dport $2 redirect"
    until_true 20 "nginx" at "$1" bash -c ": </dev/tcp/127.0.0.1/$2"
}

openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=Firewall \
    -addext subjectAltName=DNS:master.example -keyout "$work/firewall.key" -out "$work/firewall.pem" 2>/dev/null
add_public server 1
add_name master.example 198.51.100.1
for n in 1 2; do
    add_router "office$n" "1$n" 192.168.1
    add_private "office$n" "w$n" 192.168.1.10
    drop_new "office$n" forward oifname wan
    # shellcheck disable=SC2016
    inspect "office$n" 443 'proxy_set_header Upgrade $http_upgrade;' 'proxy_set_header Connection $http_connection;'
done
add_private office2 proxy 192.168.1.2
start_proxy proxy 443
drop_new w2 output ip daddr != 192.168.1.2
inspect office1 8443 # without WebSockets
start_master server master.example 443

expect 1 'failed +link +neither CurveZMQ .*answered with 400' at w1 "$nexus" doctor master.example:8443 &
refused=$!
report=$(at w1 "$nexus" doctor https://master.example/) || fail "$report"
for line in 'warning +link +only HTTPS passes' 'ok +certificate +from "Firewall"' \
    'ok +mtu +large packets pass in both' 'sees 198.51.100.11, not 192.168.1.10'; do
    expect 0 "$line" echo "$report"
done

start_worker w1 office1
https_proxy=http://192.168.1.2:8888 start_worker w2 office2
await_workers w1 w2
start_training 2
advances 60
for rank in 0 1; do expect 0 "^$rank$" admin job exec "$job" --rank $rank printenv NEXUS_RANK; done

# The firewall restarts, and forgets all connections.
kill -9 "$(cat "$work/office1-443/pid")"
until_true 20 "the end of nginx" at office1 bash -c '! : </dev/tcp/127.0.0.1/443'
start_at office1 nginx-again nginx -e stderr -c "$work/office1-443/nginx.conf"
advances 60
expect_same_processes
wait $refused
