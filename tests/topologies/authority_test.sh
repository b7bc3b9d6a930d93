#!/usr/bin/env bash
# The authority of the API rotates with the root. Stored logins and running clients follow, other clients continue
# until the retirement, and a user who has missed it all is told how to return.
. "$(dirname "$0")/lib.sh"
export HOME=$work PYTHONPATH=$build/python PYTHONDONTWRITEBYTECODE=1
unset NEXUS_TOKEN NEXUS_AUTHORITY
cd "$work"
start_cluster --masters 3 --workers 0
mapfile -t urls < <(grep -o 'https://[0-9.:]*' "$dir/client.yaml")
url=${urls[0]}
old=$("$nexus" fingerprint)
cp "$dir/authority.pem" old.pem
"$nexus" token create alice --endpoint "$url" >alice.token # another master may know it a little later

as() { env -u NEXUS_DIR HOME="$work/$1" "${@:2}" </dev/null; }
authorities() { grep -c "BEGIN CERTIFICATE" "$1/.config/nexus/authority.pem"; }
log_in() { as "$1" "$nexus" login "$url" --token-file alice.token --fingerprint "$2"; }
in_python() { as "$1" /usr/bin/python3 -c 'import nexus; print(nexus.Client().get_caller().name)'; }
all_masters() { # FILE: curl trusts all masters with it, and gRPC the first one
    for each in "${urls[@]}"; do curl -sS --cacert "$1" -o /dev/null "$each/healthz" || return 1; done
    openssl s_client -connect "127.0.0.1:$(sed -n 's/^ *grpc_port: //p' "$dir/m1/master.yaml")" -alpn h2 \
        -CAfile "$1" -verify_return_error </dev/null >/dev/null 2>&1
}
announce() { # PATTERN: all masters name these authorities
    for each in "${urls[@]}"; do
        curl -sSik "$each/healthz" | grep -qE "^X-Nexus-Authorities: $1.$" || return 1
    done
}
name='[0-9a-f]{16}'
for user in command python sleeper; do log_in $user "$old"; done

# A Python client that runs all the time. Its file is not a login, so it follows in memory.
cat >running.py <<'END'
import asyncio, sys, nexus

async def main():
    async with nexus.AsyncClient(authority="old.pem") as client:
        for line in sys.stdin:  # all at once, so that each step needs new connections
            await asyncio.gather(*(client.get_caller() for _ in range(int(line))))
            print("answered", flush=True)

asyncio.run(main())
END
coproc running { /usr/bin/python3 running.py; }
ask_running() {
    echo "$1" >&"${running[1]}"
    read -r -t 60 _ <&"${running[0]}" || fail "the running client has not answered"
}
ask_running 1

"$nexus" cluster rotate-root
until_true 60 "all masters have the new authority" announce "$name $name"
all_masters old.pem || fail "the old authority must work until it is retired"
expect 0 "$old" "$nexus" fingerprint
expect 0 "no jobs" as command "$nexus" job list
expect 0 alice in_python python
log_in late "$old"
ask_running 2
for user in command python late; do [ "$(authorities $user)" = 2 ] || fail "$user has not stored the new authority"; done
expect 0 "warning: old.pem lacks the cluster's new authority" "$nexus" job list --authority old.pem
"$nexus" authority --output both.pem
all_masters both.pem || fail "the file with both authorities does not work before the retirement"

"$nexus" cluster retire-root
until_true 60 "all masters have retired the old authority" announce "$name -$name"
new=$("$nexus" fingerprint)
[ "$new" != "$old" ] || fail "the fingerprint has not changed"
all_masters both.pem || fail "the file with both authorities does not work after the retirement"
for each in "${urls[@]}"; do expect 60 "certificate" curl -sS --cacert old.pem "$each/healthz"; done
ask_running 8
expect 0 "no jobs" as command "$nexus" job list
expect 0 "no jobs" as late "$nexus" job list
expect 0 alice in_python python
for user in command python late; do
    [ "$(authorities $user)" = 1 ] || fail "$user still trusts the old authority"
    expect 0 "$new" as $user "$nexus" fingerprint
done

# The user who has missed both steps needs the new fingerprint, but no new token.
expect 77 "root was retired.* nexus login https://" as sleeper "$nexus" job list
expect 1 "root was retired.* nexus login https://" in_python sleeper
expect 77 "another fingerprint" as sleeper "$nexus" login "$url" --fingerprint "$old"
expect 0 "You are alice" as sleeper "$nexus" login "$url" --fingerprint "$new"

# A restart keeps the new authority.
"$nexus" down
start_cluster
expect 0 "$new" "$nexus" fingerprint
expect 0 "no jobs" as sleeper "$nexus" job list
