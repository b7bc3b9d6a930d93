# shellcheck shell=sh
# Packs an installation of Nexus with the libraries that it needs.
# Arguments: FOLDER PROGRAM_DIR PYTHON_DIR VERSION. FOLDER gets the archive, and the file "glibc" with the oldest
# version on which it runs. The same files give the same bytes.
set -eu
export LC_ALL=C
folder=$1 program=$2/nexus python=$3 version=$4
stage=$folder/nexus-$version

fail() {
    printf 'nexus: cannot pack this installation for new workers: %s\n' "$*" >&2
    exit 1
}

# Prints the first file of this name near the program.
find_near() {
    for place in . ../lib ../lib64 "../lib/$(uname -m)-linux-gnu"; do
        [ ! -e "${program%/*}/$place/$1" ] || { echo "${program%/*}/$place/$1" && return; }
    done
}

copy_nexus() {
    library=$(find_near libnexus.so.0) module=$(find_near libnexus-cuda.so)
    [ -n "$library" ] || fail "libnexus.so.0 is not installed with $program"
    [ -n "$python" ] || fail "the Python package is not installed with $program; Debian calls it python3-nexus"
    "$program" version 2>/dev/null | grep -qF "nexus $version " || fail "$program has changed: restart the master"
    cp -L "$program" "$library" ${module:+"$module"} "$stage"
    ! command -v strip >/dev/null || strip --strip-unneeded "$stage/nexus" "$stage/libnexus.so.0"
    (cd "$python" && find -L nexus loomos_sdk -name '*.py' -exec cp -L --parents -t "$stage/python" {} +)
}

# glibc and the runtime of GCC belong to the system. The others get private names, or they and those of Python could
# replace each other in a process.
copy_libraries() {
    ldd "$program" "$library" | sed -En 's/^\s*(\S+) => (\/.*) \(0x\w+\)$/\1 \2/p' | sort -u -k 1,1 |
        grep -vE '^lib(c|m|dl|rt|pthread|resolv|gcc_s|stdc\+\+|[a-z]+san)\.so' >"$folder/libraries" || return 0
    while read -r name path; do
        cp -L "$path" "$stage/$(echo "$name" | sed 's/^lib/nx_/')"
    done <"$folder/libraries"
}

copy_licenses() {
    sed 's|^\(\S*\) .*|*/\1|' "$folder/libraries" | xargs -r dpkg-query --search 2>/dev/null | cut -d : -f 1 |
        while read -r package; do
            cp "/usr/share/doc/$package/copyright" "$stage/licenses/$package" 2>/dev/null || true
        done
}

# Makes each file use the libraries beside it, under their private names.
link_privately() {
    renames=$(sed -n 's/^lib\(\S*\) .*/--replace-needed lib\1 nx_\1/p' "$folder/libraries")
    [ -n "$renames" ] || return 0 # a portable wheel, or an installation that was packed before
    command -v patchelf >/dev/null || fail "patchelf is missing: install it, for example with apt install patchelf"
    chmod u+w "$stage"/*
    for file in "$stage/nexus" "$stage"/*.so*; do
        case $file in */nx_*) patchelf --set-soname "${file##*/}" "$file" ;; esac
        # shellcheck disable=SC2086 # several words
        patchelf $renames "$file"
        # shellcheck disable=SC2016 # the linker expands it
        patchelf --force-rpath --set-rpath '$ORIGIN' "$file"
    done
}

rm -rf "$folder"
mkdir -p "$stage/python" "$stage/licenses"
trap 'rm -rf "$stage" "$folder/libraries" "$folder/part"' EXIT
copy_nexus
copy_libraries
copy_licenses
link_privately
"$stage/nexus" version >/dev/null || fail "the packed program does not run"
grep -aohE 'GLIBC_2\.[0-9]+' "$stage/nexus" "$stage"/*.so* | sort -uV | tail -n 1 | cut -d _ -f 2 >"$folder/glibc"
tar --create --use-compress-program 'gzip -n' --file "$folder/part" --sort=name --mtime=2020-01-01Z \
    --owner=0 --group=0 --numeric-owner --mode=u=rwX,go=rX -C "$folder" "nexus-$version"
mv "$folder/part" "$stage-linux-$(uname -m).tar.gz"
