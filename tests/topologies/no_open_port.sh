# shellcheck shell=bash disable=SC2154
# Three homes, a server, and the recipes of docs/operate/no-open-port.md. Source it in place of internet.sh.
PATH=$PATH:/usr/sbin
for program in sshd ssh wg-quick wireguard-go; do
    command -v $program >/dev/null || { echo "skipped: needs $program"; exit 77; }
done
[ "$(id -u)" = 0 ] || { echo "skipped: sshd needs root"; exit 77; }
# shellcheck source=tests/topologies/internet.sh
INTERNET_USERS=yes . "$(dirname "${BASH_SOURCE[0]}")/internet.sh"
# shellcheck source=tests/topologies/printed.sh
. "$root/tests/topologies/printed.sh"
python_loads_library || { echo "skipped: Python cannot load a sanitized library"; exit 77; }

add_homes
add_delay 10 router-{owner,ann,bob}
add_public server 1
add_name server.example.org 198.51.100.1
admin() { on owner nexus "$@"; }

# recipe HEADING [N]: prints the first block of code below it, or block N.
recipe() {
    awk -v heading="## $1" -v wanted="${2:-1}" '
        /^## / { inside = $0 == heading }
        inside && /^```/ { fences++; next }
        inside && fences == 2 * wanted - 1' "$root/docs/operate/no-open-port.md" | sed 's/  *# .*//' | grep .
}
step() { recipe "$1" "${3:-1}" | grep -E -- "$2"; }

start_sshd() {
    mkdir -p /run/sshd "$work/ssh"
    ssh-keygen -q -N '' -t ed25519 -f "$work/ssh/key"
    printf '%s\n' "HostKey $work/ssh/key" "AuthorizedKeysFile $work/ssh/key.pub" "StrictModes no" "PidFile none" \
        "$(recipe ssh 2)" >"$work/ssh/server"
    printf '%s\n' "IdentityFile $work/ssh/key" "StrictHostKeyChecking no" "UserKnownHostsFile /dev/null" \
        "BatchMode yes" >"$work/ssh/client"
    start_at server sshd "$(command -v sshd)" -D -e -f "$work/ssh/server"
    until_true 30 sshd is_listening server 22
}
is_listening() { at "$1" ss -Hltn "sport = $2" | grep .; }
# start_ssh MACHINE COMMAND: $! is its process.
start_ssh() { start_at "$1" "ssh-$1" sh -c "exec ${2/ssh /ssh -F $work/ssh/client }"; }

public_key() { wg pubkey <"$work/$1.key"; }
# start_vpn MACHINE BLOCK NUMBER: wireguard-go replaces the module of the kernel, if that is missing.
start_vpn() {
    recipe WireGuard "$2" | sed -E "s|PRIVATE_KEY|$(cat "$work/$1.key")|; /^Address/s|\.[0-9]+/|.$3/|
        s|SERVER_KEY|$(public_key server)|; s|YOUR_KEY|$(public_key owner)|
        s|ANNS_KEY|$(public_key ann)|; s|BOBS_KEY|$(public_key bob)|" >"$work/wg-$1.conf"
    chmod 600 "$work/wg-$1.conf"
    at "$1" wg-quick up "$work/wg-$1.conf"
}
start_wireguard() {
    local machine
    for machine in server owner ann bob; do (umask 077 && wg genkey >"$work/$machine.key"); done
    start_vpn server 1 1
    start_vpn owner 2 2
    start_vpn ann 2 3
    start_vpn bob 2 4
}
