#!/usr/bin/env bash
# With the defaults, 5 GB go in and 5 GB come back, although the worker is killed while it gets them, and a master while
# they return. No node needs 200 MB. MEGABYTES and MASTERS change the size and the number of masters.
# shellcheck source=tests/topologies/lib.sh
. "$(dirname "$0")/../lib.sh"
megabytes=${MEGABYTES:-5000} masters=${MASTERS:-1}
if [ "$(df --output=avail -BM "$work" | tail -1 | tr -dc 0-9)" -lt $((megabytes * (2 * masters + 3))) ]; then
    echo "the disk is too small: skipped"
    exit 77
fi
start_cluster --masters "$masters" --workers 1 --sites 1 >/dev/null
mkdir "$work/home"
cd "$work/home"
head -c "${megabytes}000000" /dev/urandom >data
cat >turn.sh <<'SH'
if [ -e data ]; then
    cksum <data
    { echo a; cat data; } >model.pt # every chunk is another one
    cksum <model.pt >sum.txt
    rm data
fi
SH
sum=$(cksum <data)

# has_part FOLDER TENTHS: the folder has so many tenths of the data's size.
has_part() { [ "$(du -sB1000000 "$1" | cut -f1)" -ge $((megabytes * $2 / 10)) ]; }
check_memory() {
    local node kilobytes
    for node in "$dir"/[mw][0-9]; do
        kilobytes=$(awk '/^VmHWM/ { print $2 }' "/proc/$(cat "$node/node.lock")/status")
        echo "${node##*/}: $kilobytes kB"
        [ "$kilobytes" -lt 195000 ] || fail "$node has needed $kilobytes kB"
    done
}

"$nexus" job submit turn.sh --files data -o model.pt -o sum.txt >/dev/null
rm data
until_true 600 "the worker has a half" has_part "$dir/w1/partial" 5
check_memory
kill -9 "$(pid_of w1)"
until_true 600 "a third of the result is stored" has_part "$dir/m1/chunks" 13
check_memory
if [ "$masters" = 1 ]; then
    sent=$(curl -s --cacert "$dir/authority.pem" -H "Authorization: Bearer $(sed -n 's/^token: //p' "$dir/client.yaml" | tr -d '"')" \
        "$(sed -n 's/^ *- //p' "$dir/client.yaml" | tr -d '"')/metrics" |
        awk '/^nexus_chunks_sent_bytes_total/ { sum += $NF } END { printf "%d", sum / 1e6 }')
    echo "the worker has fetched $sent MB"
    if [ "$sent" -lt "$megabytes" ] || [ "$sent" -gt $((megabytes * 12 / 10)) ]; then
        fail "the worker has not continued where it was"
    fi
fi
kill -9 "$(pid_of m1)"
until_succeeded 900 turn-1
expect 0 "$sum" "$nexus" job logs turn-1
has_part "$dir/m1/chunks" 20 || [ "$masters" != 1 ] || fail "the master does not have the result"
rm -rf "$dir"/w1/tasks/*
"$nexus" job fetch turn-1 --rank 0 result >/dev/null
[ "$(cksum <result/model.pt)" = "$(cat result/sum.txt)" ] || fail "the result is damaged"
check_memory
