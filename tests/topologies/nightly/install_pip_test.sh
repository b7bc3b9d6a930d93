#!/usr/bin/env bash
# Each way to install with pip or uv gives a Nexus that trains. No environment is activated.
# shellcheck source=tests/topologies/lib.sh
. "$(dirname "$0")/../lib.sh"
# shellcheck source=tests/topologies/installed.sh
. "$root/tests/topologies/installed.sh"

newest=$("$root/tests/conda" pip) && oldest=$("$root/tests/conda" oldest-pip) || exit 77
uv=$newest/bin/uv
mkdir "$work/tmp" "$work/origin"
# With the same relative paths in all builds, a compiler cache serves the later ones.
export TMPDIR=$work/tmp XDG_CACHE_HOME=$USER_CACHE_HOME CCACHE_BASEDIR=$work CCACHE_NOHASHDIR=1 SKBUILD_BUILD_DIR=build/wheel
export PIP_NO_INDEX=1 PIP_NO_CACHE_DIR=1 PIP_DISABLE_PIP_VERSION_CHECK=1
export UV_OFFLINE=1 UV_CACHE_DIR=$work/uv UV_PYTHON=/usr/bin/python3

# The repository, with the changes that are not committed yet.
git -C "$root" ls-files -z --cached --others --exclude-standard |
    tar -C "$root" --null --ignore-failed-read -cT - | tar -C "$work/origin" -x
cd "$work/origin"
git init -q && git add -A && git -c user.name=test -c user.email=test@nexus.invalid commit -qm Nexus
cd "$work"

# pack_backend ENVIRONMENT FOLDER: makes wheels of the build backend, so that builds are isolated without PyPI.
pack_backend() {
    local name stage
    mkdir "$2"
    for name in scikit_build_core packaging pathspec; do
        stage=$(mktemp -d)
        cp -r "$1"/lib/python3.12/site-packages/{"$name","$name"-*.dist-info} "$stage"
        rm -f "$stage"/*.dist-info/{INSTALLER,REQUESTED,direct_url.json}
        /usr/bin/python3 -m wheel pack --dest-dir "$2" "$stage" >/dev/null
    done
}
pack_backend "$newest" "$work/newest"
pack_backend "$oldest" "$work/oldest"

# PyTorch, pip and the dependencies of the package are Debian's.
new_environment() {
    env=$work/home/$1
    lib=$env/lib/$(basename "$(realpath /usr/bin/python3)")/site-packages/nexus/lib
    as_user python3 -m venv --system-site-packages --without-pip "$env"
    echo "== $1"
}

# check_environment DASHBOARD: the page at / contains this text.
check_environment() {
    local url
    nexus=$env/bin/nexus dir=$env.cluster
    expect 0 '^nexus [0-9]' as_user "$env/bin/loomos" version
    expect 0 "^$lib/libnexus.so.0$" as_user "$env/bin/python3" -c \
        'import loomos_sdk; from nexus._library import library; print(library._name)'
    as_user "$nexus" up --dir "$dir" --port 0 --masters 1 --workers 2 --detach >/dev/null
    train "$env" "$env" as_user NEXUS_DIR="$dir" "$nexus"
    url=$(grep -om1 'https://[0-9.:]*' "$dir/client.yaml" | head -1)
    expect 0 "$1" curl -sk --noproxy '*' "$url/"
    as_user "$nexus" down --dir "$dir" >/dev/null
}

check_uninstalled() {
    local left
    left=$(find "$env" \( -path '*/nexus*' -o -name 'loomos*' \) -path "$env/*" -type f -printf '%P\n' |
        grep -E 'nexus|loomos' || true)
    [ -z "$left" ] || fail "uninstalling has left: $left"
}

dashboard='without the dashboard'
[ ! -e "$build/dashboard/pages.c" ] || dashboard='<script'

new_environment "git URL"
nvcc=$(sed -n 's/^NEXUS_NVCC:[A-Z]*=//p' "$build/CMakeCache.txt") # that of tests/conda is not on the PATH
PATH=$PATH:${nvcc%/*} "$env/bin/python3" -m pip install -q --find-links "$work/oldest" "git+file://$work/origin"
expect 0 "\($(git -C origin rev-parse --short=12 HEAD)\)" "$env/bin/nexus" version
[ ! -e "$build/libnexus-cuda.so" ] || [ -e "$lib/libnexus-cuda.so" ] || fail "the module for GPUs is missing"
check_environment "$dashboard"
"$env/bin/python3" -m pip uninstall -qy nexus-cluster
check_uninstalled

new_environment wheel
/usr/bin/python3 -m pip wheel -q --no-deps --find-links "$work/newest" --wheel-dir "$work/wheels" "$work/origin"
as_user "$env/bin/python3" -m pip install -q --no-index "$work"/wheels/nexus_cluster-*-py3-none-linux_*.whl
check_environment "$dashboard"

# This double of nvcc compiles the check, but not the module. npm fails as without a network.
mkdir broken
printf '#!/bin/sh\ncase "$*" in *check.cu*) ;; *) echo "nvcc fatal: too old"; exit 1 ;; esac\n' >broken/nvcc
printf '#!/bin/sh\necho "npm error: no network" >&2; exit 1\n' >broken/npm
chmod +x broken/*
new_environment sdist
"$uv" build -q --sdist --no-index --find-links "$work/newest" --out-dir "$work/sdist" "$work/origin"
PATH=$work/broken:$PATH "$uv" pip install -q --python "$env/bin/python3" --link-mode copy --no-deps --no-index \
    --find-links "$work/newest" "$work"/sdist/*.tar.gz
expect 0 'nvcc fatal: too old' "$env/bin/nexus" version
expect 0 'dashboard is left out.*no network' "$env/bin/nexus" version
check_environment 'without the dashboard'
"$uv" pip uninstall -q --python "$env/bin/python3" nexus-cluster
check_uninstalled

new_environment subfolder
"$env/bin/python3" -m pip install -q --no-build-isolation "$work/origin/bindings/python"
check_environment "$dashboard"

new_environment bundled
wheel=$("$root/bindings/python/wheel" "$build" "$work")
as_user "$env/bin/python3" -m pip install -q --no-index "$wheel"
check_environment "$dashboard"

new_environment editable
"$env/bin/python3" -m pip install -q --find-links "$work/newest" --editable "$work/origin"
expect 0 "^$work/origin/.* $lib/libnexus.so.0$" as_user "$env/bin/python3" -c \
    'from nexus import _library; print(_library.__file__, _library.library._name)'
expect 0 '^nexus [0-9]' as_user "$env/bin/nexus" version
