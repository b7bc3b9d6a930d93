#!/usr/bin/env bash
# The Debian packages are installed, run a cluster that trains, and are upgraded, removed and purged.
#
# This happens in namespaces, on an overlay of this system that disappears with them. No systemd runs there:
# start_unit is its double, and takes the user, the variables and the command from the installed unit.
if [ "$(id -u)" != 0 ] || ! unshare --mount --net --pid --fork true || ! command -v dpkg >/dev/null; then
    echo "skipped: needs dpkg, root and namespaces"
    exit 77
fi
# shellcheck source=tests/topologies/lib.sh
. "$(dirname "$0")/../lib.sh"

if [ $# = 1 ]; then
    # With the compiler flags of the given build, a compiler cache has all objects.
    mapfile -t flags < <(sed -nE 's/^(CMAKE_BUILD_TYPE|NEXUS_WERROR):/-D&/p' "$build/CMakeCache.txt")
    packages=$root/build/package-test XDG_CACHE_HOME=$USER_CACHE_HOME
    rm -f "$packages"/*.deb
    { cmake -S "$root" --preset package -B "$packages" "${flags[@]}" && cmake --build "$packages" --target package; } \
        >"$work/build.log" 2>&1 || fail "$(tail -40 "$work/build.log")"
    lintian --allow-root --fail-on error --suppress-tags bogus-mail-host "$packages"/*.deb
    # shellcheck disable=SC2016
    unshare --mount --net --pid --fork --kill-child bash -euc '
        mount -t tmpfs tmpfs "$1" && cd "$1" && mkdir upper work root
        mount -t overlay overlay -o lowerdir=/,upperdir=upper,workdir=work root
        mount -t proc proc root/proc
        mount -t tmpfs tmpfs root/run
        mount -t tmpfs tmpfs root/tmp
        mount --rbind /dev root/dev
        mkdir root/run/source root/run/packages
        cp "$2"/*.deb root/run/packages
        cp -r --parents "$3"/tests/topologies root/run/source
        cd root && mkdir run/host && pivot_root . run/host && umount --lazy /run/host
        ip link set lo up
        env -i PATH=/usr/sbin:/usr/bin LANG=C.UTF-8 \
            "/run/source/$3/tests/topologies/nightly/install_debian_test.sh" /usr/bin /run/packages' \
        - "$work" "$packages" "$root"
    exit
fi

# shellcheck source=tests/topologies/installed.sh
. "$root/tests/topologies/installed.sh"
packages=$2
units=/usr/lib/systemd/system
mkdir -p "$dir"/{master,worker}
cd /

# Starts a node, and sets $pid.
start_unit() {
    local unit=$units/nexus-$1.service user
    user=$(sed -n 's/^User=//p' "$unit")
    setpriv --reuid="$user" --regid="$user" --init-groups --reset-env sh -ac \
        "$(cat "$(sed -n 's/^EnvironmentFile=-//p' "$unit")")
        exec $(sed -n 's/^ExecStart=//p' "$unit")" \
        >/dev/null 2>>"$dir/$1/node.log" &
    pid=$!
}
as_admin() { setpriv --reuid=nexus --regid=nexus --init-groups --reset-env nexus "$@"; }
worker_is_alive() { as_admin worker list --json | grep -E '"alive": ?true'; }
start_nodes() {
    start_unit master && master=$pid
    until_true 120 "the master" as_admin master list
    grep -q ^OPTIONS /etc/default/nexus-worker ||
        echo "OPTIONS=\"--master https://127.0.0.1:7443 --token $(as_admin worker token 2>/dev/null)\"" \
            >>/etc/default/nexus-worker
    start_unit worker && worker=$pid
    until_true 120 "the worker" worker_is_alive
}
stop_nodes() { kill "$worker" && wait "$worker" && kill "$master" && wait "$master"; }

# Images of containers tell dpkg to leave out manual pages.
install_packages() { dpkg --path-include='/*' --install "$packages"/*.deb >/dev/null; }
install_packages
expect 0 '^$' systemd-analyze verify "$units"/nexus-{master,worker}.service
expect 0 'nexus job submit' as_user man nexus-job-submit
expect 0 'EXIT STATUS' as_user man loomos
ls /usr/share/{bash-completion/completions/nexus,zsh/vendor-completions/_nexus,fish/vendor_completions.d/nexus.fish}
expect 0 libnexus.so.0 as_user python3 -c 'from nexus._library import library; print(library._name)'
expect 1 'Permission denied' as_user cat /etc/default/nexus-worker
expect 2 'Permission denied' setpriv --reuid=nexus-worker --regid=nexus-worker --init-groups ls /var/lib/nexus

echo 'OPTIONS="--new 127.0.0.1"' >>/etc/default/nexus-master
start_nodes
grep -r nexus-join- "$dir" && fail "a token is in the journal"

# A user without root logs in and trains. Tasks cannot read the key of their worker.
as_admin token create alice --role admin >"$work/token" 2>/dev/null
chmod 644 "$work/token"
as_user nexus login https://127.0.0.1:7443 --fingerprint "$(as_admin fingerprint)" <"$work/token"
train /usr /usr as_user nexus
echo 'cat /var/lib/nexus-worker/node.key || echo hidden' >"$work/key.sh"
test -s /var/lib/nexus-worker/node.key
job=$(as_user nexus job submit "$work/key.sh" --cpu 0.1)
as_user nexus job watch "$job" --timeout 5m >/dev/null
expect 0 hidden as_user nexus job logs "$job"

# An upgrade keeps the settings, and the nodes continue.
install_packages
grep -q ^OPTIONS /etc/default/nexus-master || fail "the upgrade has replaced the settings"
train /usr /usr as_user nexus
stop_nodes

dpkg --remove nexus-cluster-dev python3-nexus nexus-cluster >/dev/null
[ ! -e /usr/lib/nexus ] || fail "the removal has left $(find /usr/lib/nexus)"
expect 0 '/var/lib/nexus is kept' dpkg --purge nexus-cluster
[ ! -e /etc/default/nexus-worker ] || fail "the purge has left the token"

# The same cluster starts again, without any option. Ranks use the first python3 on the PATH of the worker.
install_packages
python3 -m venv --system-site-packages --without-pip "$work/env"
printf 'OPTIONS=\nPATH=%s/env/bin:/usr/bin\n' "$work" >>/etc/default/nexus-worker
start_nodes
expect 0 succeeded as_user nexus job show "$job"
train "$work/env" /usr as_user nexus
stop_nodes
