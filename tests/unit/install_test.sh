#!/usr/bin/env bash
# What is missing is named with the command that installs it, and the launcher of a wheel acts as the program does.
set -euo pipefail
build=$(realpath "$1")
root=$(realpath "$(dirname "$0")/../..")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

expect() {
    local status=$1 text=$2 got=0 output
    shift 2
    output=$("$@" 2>&1) || got=$?
    [ "$got" = "$status" ] && grep -qE -- "$text" <<<"$output" && return
    echo "$*: expected status $status and \"$text\", got $got: $output"
    exit 1
}

# This system has no compiler, no CZMQ, and an old LMDB.
mkdir "$work/pc"
for folder in $(pkg-config --variable pc_path pkg-config | tr : ' '); do
    [ ! -d "$folder" ] || find "$folder" -name '*.pc' -exec cp -nL -t "$work/pc" {} +
done
rm "$work/pc/libczmq.pc"
sed -i 's/^Version:.*/Version: 0.9.1/' "$work/pc/lmdb.pc"
configure=(env CC=no-such-cc PKG_CONFIG_LIBDIR="$work/pc" cmake -S "$root" -B "$work/build" -G Ninja -DNEXUS_WHEEL=ON)
expect 1 'sudo apt-get install gcc libc6-dev libczmq-dev liblmdb-dev$' "${configure[@]}"
expect 1 'lmdb 0.9.24 or newer \(this system has 0.9.1' "${configure[@]}"

! grep -q '^NEXUS_SANITIZE:STRING=.' "$build/CMakeCache.txt" || exit 0

# The files of a wheel, where pip puts them.
env="$work/my [env]"
site=$env/lib/python3.11/site-packages
cmake --install "$build" --component wheel --prefix "$site" >/dev/null
cp -r "$site"/nexus/lib/python/* "$site"
mv "$site/bin" "$env"
ln -s "$env/bin/nexus" "$work/link"
expect 0 '^nexus [0-9]' "$work/link" version
expect 64 'unknown command "two words"' "$env/bin/nexus" 'two words'
# shellcheck disable=SC2016
expect 141 '^$' env --default-signal=PIPE bash -c 'set -o pipefail; "$0" reference | true' "$env/bin/nexus"

echo 'No module for GPUs: a reason' >"$site/nexus/lib/left-out.txt"
expect 0 'a reason' "$env/bin/nexus" version

grep -q '^libczmq.so.4 libczmq4 /' "$site/nexus/lib/libraries.txt"
sed -i 's| /| /elsewhere/|' "$site/nexus/lib/libraries.txt"
expect 0 '^nexus [0-9]' "$env/bin/nexus" version
printf 'libone.so.1 libone1 /no/libone.so.1\nlibtwo.so.2 libtwo2 /no/libtwo.so.2\n' >>"$site/nexus/lib/libraries.txt"
patchelf --add-needed libone.so.1 "$site/nexus/lib/libnexus.so.0"
expect 72 'sudo apt-get install libone1 libtwo2$' "$env/bin/nexus" version
expect 1 'sudo apt-get install libone1 libtwo2$' env PYTHONPATH="$site" /usr/bin/python3 -c \
    'from nexus._library import library; library.nexus_version_text()'

rm -r "$site/nexus"
expect 72 'install it again' "$env/bin/nexus" version
