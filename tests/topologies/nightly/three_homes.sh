# shellcheck shell=bash disable=SC2154
# Three homes behind NAT type the commands of the README and docs/tutorial.md. Source it in place of internet.sh.
#
# The machines of ann and bob are a bare Debian 12 with python3 and curl, where they are not root. All install from an
# index in the test's network. It has the real uv, but a test double for each large package: a wheel that only points
# to the package in /usr/local/standin. Models come from a cache in that folder.
[ "$(id -u)" = 0 ] || { echo "skipped: needs root"; exit 77; }
# shellcheck source=tests/topologies/internet.sh
INTERNET_USERS=yes . "$(dirname "${BASH_SOURCE[0]}")/../internet.sh"
# shellcheck source=tests/topologies/printed.sh
. "$root/tests/topologies/printed.sh"
system=$("$root/tests/system" home) && uv=$("$root/tests/conda" uv) &&
    libraries=$("$root/tests/pypi" standin) || exit 77
unset "${!PIP_@}" "${!UV_@}" "${!HF_@}" SSL_CERT_FILE REQUESTS_CA_BUNDLE CURL_CA_BUNDLE
chmod 755 "$work"

shared=/usr/local/standin
mount -t tmpfs tmpfs /usr/local
mkdir -p $shared/{torch,libraries,doubles,hub}
mount --bind "$("$root/tests/conda" standin)" $shared/torch
mount --bind "$libraries" $shared/libraries
cp "$root/tests/topologies/nightly/three_homes_python.py" $shared/doubles
python_of_shared() {
    PYTHONPATH=$shared/libraries/lib/python3.11/site-packages:$shared/doubles $shared/torch/bin/python3 "$@"
}
settings=(PIP_INDEX_URL=http://198.51.100.1:8080 PIP_TRUSTED_HOST=198.51.100.1
    "HF_HUB_CACHE=$shared/hub" HF_HUB_OFFLINE=1)

add_homes
add_name m1.example.org 198.51.100.11
forward_ports router-owner 192.168.1.10 tcp dport 7443
add_public index 1
python_of_shared "$root/tests/topologies/nightly/three_homes_assets.py" index "$work/index" $shared "$uv/bin/uv"
start_at index index /usr/bin/python3 -m http.server --directory "$work/index" 8080

# The README's pip would compile Nexus; install_pip_test.sh does that.
/usr/bin/python3 -m venv "$work/env"
mkdir -p "$work/clone/docs"
cp -r "$root/docs/examples" "$work/clone/docs"
cd "$work/clone" || exit
ln -s "$work/clone/nexus-cluster" "$dir/owner"
# shellcheck disable=SC2016 # it is expanded at the exit
at_exit '[ $status = 0 ] || tail -n 25 "$work/said" "$dir"/*.screen'
admin() { on owner nexus "$@"; }
nexus() { on owner env "${settings[@]}" "$nexus" "$@"; }
pip() { on owner env "${settings[@]}" "$work/env/bin/pip" "$@"; }
python3() { on owner env "${settings[@]}" "$work/env/bin/python3" "$@"; }
settings+=("PATH=$work/env/bin:/usr/bin:/bin")
pip install --quiet torch numpy

# read_page FILE: its blocks of commands are the next ones.
read_page() { mapfile -d '' blocks < <(sed -n '/^```sh$/,/^```$/ { /^```sh$/d; s/^```$/\x00/; p }' "$root/$1"); }
# follow TEXT: the owner types the next block, which must contain the text. The output is in $work/said.
follow() {
    local block=${blocks[0]}
    blocks=("${blocks[@]:1}")
    [[ $block == *"$1"* ]] || fail "expected a block with \"$1\", found: $block"
    echo "owner\$ $block"
    eval "${block//--gpus 1 --ranks 1:4/$resources}" >"$work/said"
    sed 's/nexus-join-.*/.../' "$work/said"
}

# add_friend NAME: makes the machine. A chroot would forbid the namespaces that --isolate uses.
add_friend() {
    local home=$work/machines/$1
    mkdir -p "$home"/{root,upper,work}
    mount -t overlay overlay -o "lowerdir=$system,upperdir=$home/upper,workdir=$home/work" "$home/root"
    at_exit "umount --lazy '$home/root'"
    mkdir -p "$home/root"/{"$shared",home/friend}
    mount --rbind $shared "$home/root/$shared"
    mount --rbind /dev "$home/root/dev"
    cp /etc/{hosts,nsswitch.conf} "$home/root/etc"
    echo 'friend:x:1000:1000::/home/friend:/bin/sh' >>"$home/root/etc/passwd"
    chown 1000:1000 "$home/root/home/friend"
    expect 1 '^$' chroot "$home/root" sh -c 'for name in gcc cc pip pip3 uv sudo; do command -v $name; done; exit 1'
}
# paste_line NAME LINE: the friend runs it on a terminal, whose text goes to $dir/NAME.screen.
paste_line() {
    # shellcheck disable=SC2016
    nsenter --net="/run/netns/$1" unshare --mount --uts sh -ec 'hostname $0; cd $1; shift
        mount -t proc proc proc; mount -t sysfs sysfs sys; pivot_root . mnt; umount --lazy mnt
        exec setpriv --reuid 1000 --regid 1000 --clear-groups env -i -C /home/friend HOME=/home/friend "$@"' \
        "$1" "$work/machines/$1/root" "${settings[@]}" PATH=/usr/bin:/bin TERM='xterm' \
        script --quiet --command "$2 ${line_options:-}" /dev/null </dev/null >"$dir/$1.screen" 2>&1 &
    disown
}
shows() { grep -aE -- "$2" "$dir/$1.screen"; }
await_training() {
    until_true 300 "$1 trains in $2" shows "$1" "$2 .*(trains, .*loss|has failed)"
    ! shows "$1" "has failed" ||
        fail "$(admin job logs "$2" --attempt 0 | grep -vE '[|]   |grad_norm' | sort -s -k 2,2; admin job show "$2")"
}
switch_off() {
    cut_off "router-$1"
    ip netns pids "$1" | xargs kill -9 || true # a process may end with its parent
}

count_losses() { admin job logs "$job" | grep -c "'loss'"; }
has_losses() { [ "$(count_losses)" -ge "$1" ]; }

# follow_tutorial: from its second block on. Both friends are new, unless $line is set: then ann has joined.
follow_tutorial() {
    follow "job submit"
    nexus_as="admin" until_logged 300 "'loss'|Traceback" "$job"
    has_losses 1 || fail "$(admin job logs "$job" --tail 20)"
    follow "job logs"
    follow "nexus invite"
    [ -n "${line:-}" ] || paste_line ann "$(<"$work/said")"
    paste_line bob "$(<"$work/said")"
    await_training ann "$job"
    await_training bob "$job"
    follow "job top"
    switch_off bob
    until_true 120 "bob has left" expect 0 "left +worker bob" admin job show "$job"
    follow "job show"
    until_true 600 "further steps" has_losses $(($(count_losses) + 2))
}
