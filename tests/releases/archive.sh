# shellcheck shell=bash disable=SC2154
# Packs and unpacks stored clusters. Source it after topologies/lib.sh. An archive has the folder cluster, and in said/
# what the release has answered. Its keys and tokens are for tests only.

# The ledger has the ports. These are below the range from which the kernel chooses free ones.
# shellcheck disable=SC2034
stored_port=17400
# take_stored_port: tests that share a network take turns, also those of several checkouts.
take_stored_port() {
    exec 9</proc/self/ns/net
    flock 9
}

# pack ARCHIVE [PATH...]: stores the stopped cluster, said/, and these paths of $work, as tests/releases/ARCHIVE.tar.xz.
pack() {
    local target=$root/tests/releases/$1.tar.xz boot
    cd "$work" || return
    # Leave out what is about this machine.
    find cluster \( -name '*.log' -o -name '*.lock' -o -name '*.sock' \) -delete
    # Masters make new certificates. But the first release has no authority, so its clients trust only these.
    [[ $1 = de08fde/* ]] || find cluster -name '*.pem' ! -name authority.pem -delete
    rm -rf cluster/*/{status,reach.txt,packed,program}
    sed -i "s|$dir|@DIR@|" cluster/*.yaml cluster/*/*.yaml
    for boot in cluster/*/log/boot; do printf %s 00000000-0000-0000-0000-000000000000 >"$boot"; done
    find cluster \( -name data.mdb -o -name tail \) -exec fallocate --dig-holes {} \;
    tar --create --sparse --sort=name --owner=0 --group=0 --numeric-owner cluster said "${@:2}" >archive.tar
    ! grep -aoE "[^[:cntrl:]]*($work|$root|$build)[^[:cntrl:]]*" archive.tar || fail "the archive has paths of this machine"
    mkdir -p "$(dirname "$target")"
    xz -9 <archive.tar >"$target"
}

# unpack FILE
unpack() {
    cd "$work" || return
    rm -rf cluster backup said
    tar --extract --touch --no-same-owner --file "$1"
    sed -i "s|@DIR@|$dir|" cluster/*.yaml cluster/*/*.yaml
    rm -f cluster/*/unpack/*@* # these name another boot, so a worker would expect a power failure and delete directories
}

# use_pinned_python: lets jobs run `pinned SCRIPT ARGUMENT...` for a script of this folder, so that the ledger has no path.
use_pinned_python() {
    mkdir -p "$work/bin"
    # shellcheck disable=SC2016
    printf '#!/bin/sh\nscript=$1\nshift\nexec "%s" -W ignore "%s/$script" "$@"\n' \
        "${TORCH_PYTHON:-$("$root/tests/pypi" pinned)/bin/python}" "$root/tests/releases" >"$work/bin/pinned"
    chmod +x "$work/bin/pinned"
    PATH=$work/bin:$PATH
}
