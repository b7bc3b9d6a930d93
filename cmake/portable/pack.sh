# shellcheck shell=sh
# Makes the archive of the portable build that this script is in, unless FOLDER has it:  sh pack.sh FOLDER
# A master runs it at its start, so that it can hand itself out. The same files give the same bytes.
set -eu
mkdir -p "$1"
folder=$(cd "$1" && pwd)
cd "$(dirname "$0")"
read -r version processor <platform
name=nexus-$version
archive=$folder/$name-linux-$processor.tar.gz packed=$folder/.packed-$processor
if [ ! -e "$archive" ] || [ "$(cat "$packed" 2>/dev/null)" != "$(cat checksum)" ]; then
    trap 'rm -f "$archive.part"' EXIT
    tar --create --use-compress-program 'gzip -n' --file "$archive.part" --exclude __pycache__ --sort=name --mtime=2020-01-01Z \
        --owner=0 --group=0 --numeric-owner --mode=u=rwX,go=rX --transform "s,^\.,$name," .
    mv "$archive.part" "$archive"
    cp checksum "$packed"
fi
