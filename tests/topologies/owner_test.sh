#!/usr/bin/env bash
# What the owner of a machine gets: a limit for the memory of all jobs together, nexus worker status, and warnings
# about its settings. And what the users of the cluster learn about these settings.
# shellcheck source=tests/topologies/lib.sh
. "$(dirname "$0")/lib.sh"

start_cluster --masters 1 --workers 0 >/dev/null
own=$work/home/.local/share/nexus/lent
log=$dir/lent/node.log
mkdir -p "$dir/lent" "$work/data" "$work/old"
# shellcheck disable=SC2016
at_exit 'kill -9 $(jobs -p) 2>/dev/null; wait'
as_owner() { env -i HOME="$work/home" "$nexus" worker "$@"; }
as() { NEXUS_TOKEN=${tokens[$1]} "$nexus" "${@:2}"; }
await() { until_true 60 "$1" expect 0 "$@"; }
declare -A tokens
for name in ann:submitter bob:submitter eve:viewer; do
    tokens[${name%:*}]=$("$nexus" token create "${name%:*}" --role "${name#*:}" 2>/dev/null)
done

# hold NAME MIB [FIELD]: submits a job whose command, or other field, holds so much memory.
hold() {
    "$nexus" job submit - <<END
name: $1
resources: {cpu: 0.1}
restart: {attempts: 0}
${3:+command: [sleep, "600"]}
${3:-command}: [python3, -c, "import time; held = b'x' * ($2 << 20); time.sleep(600)"]
END
}

echo "== a new worker"
"$nexus" worker --name lent --dir "$own" --cpu 1 --memory 600MiB --share "$work/data:rw" --no-exec \
    --users admin,ann,eve,anna >>"$log" 2>&1 &
worker=$!
await "nexus worker status --dir $own" cat "$log"
await "no token of the cluster has this name.*name=anna" cat "$log"
expect 0 "^1$" grep -c "tasks.users" "$log"

echo "== its terms"
await "^Shares +$work/data:rw$" as ann worker show lent
await "^Sessions +job exec is refused, job forward is permitted$" as eve worker show lent
await 'no token has the name "anna"' as ann worker show lent
for user in bob eve; do await "^Shares +shown only to users" as $user worker show lent; done

echo "== neither job is above the offer by itself"
small=$(hold small 150)
await "^ +$small +0 +runs +[0-9.]+ +1[5-9][0-9.]+ MiB$" as_owner status
expect 0 "600 MiB of memory; jobs get no more" as_owner status
expect 0 "^write +system +all that this user can" as_owner status
large=$(hold large 480)
await "OutOfMemory: rank 0: out of memory: its worker offers 600 MiB" "$nexus" job show "$large"
preparing=$(hold preparing 480 setup)
await "its set-up has ended: out of memory: its worker offers 600 MiB" cat "$log"
"$nexus" job stop "$preparing" >/dev/null 2>&1 || true
[ "$(phase "$small")" = running ] || fail "the smaller job has ended"

echo "== the configuration of an earlier release only warns"
sed -i 's/memory_limit: total/memory_limit: enforce/; s/anna/"carl,dora"/' "$own/worker.yaml"
expect 0 "has restarted" as_owner reload "$own"
await 'taken as one name.*carl,dora' cat "$log"
large=$(hold large 480)
await "takes too much memory: its worker offers 600 MiB" "$nexus" job logs "$large"
expect 0 "set tasks.memory_limit: total" cat "$log"
expect 0 "can take more .*--memory-limit total" as_owner status
[ "$(phase "$large")" = running ] || fail "a job was killed that an earlier release lets run"

kill "$worker" && wait "$worker"
expect 0 "^State +does not run" as_owner status
expect 0 "^In use now: no rank runs" as_owner status

echo "== a machine without a suitable Python"
# join NAME TEXT
join() {
    PATH=$work/old "$nexus" worker --name "$1" --dir "$work/$1" --lane none >"$work/$1.log" 2>&1 &
    await "$2" cat "$work/$1.log"
    kill -9 $!
}
join bare "warning: this machine has no python3"
printf '#!/bin/sh\necho 3 9\n' >"$work/old/python3"
chmod +x "$work/old/python3"
join aged "warning: the python3 of this machine is 3.9"
