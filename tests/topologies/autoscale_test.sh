#!/usr/bin/env bash
# nexus autoscale with the commands of docs/examples/autoscale: each machine is a worker on loopback.
# shellcheck source=tests/topologies/lib.sh
. "$(dirname "$0")/lib.sh"

export PATH=$build:$PATH MACHINES_DIR=$work/machines EXAMPLE=$root/docs/examples/autoscale
cd "$work"
autoscaler=
stop_machines() {
    local machine
    [ -z "$autoscaler" ] || kill -KILL "$autoscaler" 2>/dev/null
    for machine in "$MACHINES_DIR"/*; do
        [ -d "$machine" ] || continue
        [ "$status" = 0 ] || tail "$machine/log"
        NEXUS_MACHINE=${machine##*/} "$EXAMPLE/remove-worker"
    done
    [ "$status" = 0 ] || cat log
}
at_exit stop_machines

cat >add <<'END'
#!/bin/sh
echo "$NEXUS_MACHINE" >>added
echo "$NEXUS_SITE" >site
[ -z "${NEXUS_TOKEN:-}" ] || touch leaked
case $NEXUS_POOL in
fails) exit 3 ;;
hangs) sleep 600 & echo $! >sleeper; wait ;;
mute) exit 0 ;;
esac
until [ -e go ] || [ ! -e add ]; do sleep 0.1; done
exec "$EXAMPLE/add-worker" --share "$(dirname "$MACHINES_DIR")"
END
cat >remove <<'END'
#!/bin/sh
"$EXAMPLE/remove-worker" && echo "$NEXUS_MACHINE" >>removed
END
chmod +x add remove

# pool NAME SITE PRICE FIELDS
pool() { echo "- {name: $1, site: $2, price_hour: $3, machine: {cpu: 1, memory: 1GiB, labels: {disk: ssd}}, add: ./add, remove: ./remove, $4}"; }
write_pools() { printf 'interval: 300ms\ntakeover: %s\npools:\n' "$1"; cat; }
start_autoscaler() { "$nexus" autoscale "$1" >>log 2>&1 & autoscaler=$!; }
logged() { until_true 90 "$1" grep -qE -- "$1" log; }
has_workers() { [ "$("$nexus" worker list --json | grep -o '"last_contact' | wc -l)" = "$1" ]; }
has_phase() { [ "$(phase "$1")" = "$2" ]; }
is_removed() { grep -qx "$(grep -m1 "^$1-" added)" removed; }
has_ended() { ! grep -qsa . "/proc/$1/cmdline"; }

{
    pool dear b 2 'max: 2, idle: 1s'
    pool good "'New York; \$(id)'" 1 'max: 2, idle: 1s, command_timeout: 12s'
} >good.txt
write_pools 1s <good.txt >quick.yaml
write_pools 5m <good.txt >patient.yaml
{
    pool fails c 1 'max: 1'
    pool hangs c 2 'max: 1, command_timeout: 2s'
    pool mute c 3 'max: 1, join_timeout: 1s'
} | write_pools 5m >bad.yaml
printf '#!/bin/sh\nuntil [ -e "%s/end" ]; do sleep 0.2; done\n' "$work" >job.sh

echo "a wrong file is refused before the cluster is asked"
sed 's|./remove|./missing|' quick.yaml >wrong.yaml
expect 65 'pool dear: remove: "./missing" does not exist' "$nexus" autoscale wrong.yaml
sed 's|idle|idel|' quick.yaml >wrong.yaml
expect 65 'wrong.yaml:4: .*did you mean "?idle' "$nexus" autoscale wrong.yaml

start_cluster --masters 1 --workers 0
huge=$("$nexus" job submit --ranks 5 job.sh)

echo "a dry run changes nothing"
until_true 60 "a plan" expect 0 'large-[0-9a-f]{8} adding' "$nexus" autoscale "$EXAMPLE/pools.yaml" --dry-run
expect 0 'Autoscaler: none' "$nexus" autoscale quick.yaml --dry-run
[ ! -e "$MACHINES_DIR" ] || fail "the dry run has added a machine"

echo "a second autoscaler is refused"
NEXUS_TOKEN=$("$nexus" token create scaler --role operator 2>/dev/null | head -1) start_autoscaler quick.yaml
logged 'warning: the token expires at [0-9]{4}-.*--expires 0'
logged 'jobs of 5 x .*exceed their max'
expect 73 "another autoscaler manages this cluster: process $autoscaler " "$nexus" autoscale patient.yaml
"$nexus" job stop "$huge"

echo "it is killed while it adds machines; the next one adopts them"
gang=$("$nexus" job submit --ranks 2 job.sh)
until_true 60 "two add commands" sh -c '[ "$(wc -l <added)" = 2 ]'
kill -KILL "$autoscaler"
wait "$autoscaler" 2>/dev/null || true
touch go
mkdir login
log_in() { sed "s|^token:.*|token: $1|" "$dir/client.yaml" >login/new && mv login/new login/client.yaml; }
log_in "$("$nexus" token rotate scaler 2>/dev/null)"
NEXUS_DIR=$work/login start_autoscaler quick.yaml
logged 'machines so far: 2'
until_true 90 "the gang runs" has_phase "$gang" running
expect 1 '^0$' grep -cv '^good-' added
[ "$(wc -l <added)" = 2 ] || fail "machines were doubled: $(cat added)"
[ ! -e leaked ] || fail "a command got the operator's token"
# shellcheck disable=SC2016
[ "$(cat site)" = 'New York; $(id)' ] || fail "the site is $(cat site)"

echo "without a valid token it names its machines, and continues after a new login"
token=$("$nexus" token rotate scaler --keep 0 2>/dev/null)
logged 'refuse the token: .* nothing removes: good-[0-9a-f]{8} good-[0-9a-f]{8}\. Remedy: '
expect 77 'The machines of the pools keep running' "$nexus" autoscale quick.yaml --dir login
log_in "$token"

echo "labels are shown"
expect 0 '^Labels +disk=ssd$' "$nexus" worker show "$(head -1 added)"
expect 0 ' disk=ssd ' "$nexus" worker list

echo "idle machines are drained and removed"
touch end
until_succeeded 90 "$gang"
logged 'good-.* removed: '
until_true 90 "no workers" has_workers 0
until_true 60 "no machines" sh -c "! '$nexus' autoscale quick.yaml --dry-run | grep good-"
[ "$(sort added)" = "$(sort removed)" ] || fail "added $(cat added), removed $(cat removed)"
[ "$(grep -c 'removing: it is drained' log)" = 2 ] || fail "not drained"
[ -z "$(ls "$MACHINES_DIR")" ] || fail "a machine is left"
kill "$autoscaler"
wait "$autoscaler"

echo "commands that fail or hang, and a machine that never joins"
"$nexus" job submit job.sh
warnings=$(grep -c 'warning: the token' log)
start_autoscaler bad.yaml
logged 'fails-.* removing: the add command has ended with exit code 3'
logged 'hangs-.* removing: the add command has timed out'
logged 'mute-.* removing: no worker of this name has joined'
[ "$(grep -c 'warning: the token' log)" = "$warnings" ] || fail "a warning about a token that does not expire"
for name in fails hangs mute; do
    until_true 60 "the removal of $name" is_removed "$name"
done
kill "$autoscaler"
wait "$autoscaler"
autoscaler=
[ ! -s sleeper ] || until_true 60 "the end of the hanging command's child" has_ended "$(cat sleeper)"
expect 65 'lacks the pool fails, which still has the machine' "$nexus" autoscale quick.yaml
