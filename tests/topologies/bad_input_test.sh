#!/usr/bin/env bash
# Wrong input gets one clear message that names file, line and field, and a meaningful exit code.
. "$(dirname "$0")/lib.sh"

# Without a cluster.
expect 64 "did you mean \"nexus status\"" "$nexus" statsu
expect 64 "unknown option --colour" "$nexus" status --colour
expect 66 "client.yaml" "$nexus" status --dir "$work/nowhere" --patience 1
expect 64 "--masters: expected a number from 1 to 9" "$nexus" up --masters 0 --dir "$dir"
expect 64 "config" env HOME="$work" "$nexus" master
expect 64 "FILE is missing; see nexus job submit --help" "$nexus" job submit
expect 64 "too many arguments; see nexus key --help" "$nexus" key a b
expect 64 "this command takes no arguments" "$nexus" status m1
expect 66 "No such file" "$nexus" master --config "$work/missing.yaml"
printf 'name: m1\ndir: %s\nbnid: tcp://127.0.0.1:1\nmasters: []\nroot: 7\nelection_ms: soon\n' "$work/m" >"$work/m.yaml"
expect 65 "m.yaml:3: bnid: .*did you mean .bind" "$nexus" master --config "$work/m.yaml"
expect 65 "m.yaml:6: election_ms" "$nexus" master --config "$work/m.yaml"
expect 74 "cannot create the directory|cannot write" "$nexus" up --dir "/proc/nexus" --detach
if [ "$(id -u)" != 0 ]; then
    mkdir -m 555 "$work/readonly"
    expect 74 "readonly" "$nexus" up --dir "$work/readonly/x" --detach
fi

# A port that another program uses.
python3 -c "
import socket, time
s = socket.socket(); s.bind(('127.0.0.1', 0)); s.listen(1)
print(s.getsockname()[1], flush=True); time.sleep(120)" >"$work/port" &
holder=$!
until_true 20 "a held port" test -s "$work/port"
expect 73 "port $(cat "$work/port") of 127.0.0.1 is in use" "$nexus" up --port "$(cat "$work/port")" --dir "$dir" --detach
kill $holder

start_cluster --masters 1 --workers 1 --sites 1
expect 73 "is already running" "$nexus" up --masters 1 --workers 1 --sites 1 --dir "$dir"

# Job files.
submit() { expect "$1" "$2" "$nexus" job submit "$work/job.yaml"; }
printf 'name: x\ncomand: [a]\n' >"$work/job.yaml"
submit 65 "job.yaml:2: comand: .*did you mean .command"
printf 'name: x\ncommand: {a: b}\n' >"$work/job.yaml"
submit 65 "job.yaml:2: command: .*list"
printf 'name: x\ncommand: [a]\nresources: {cpu: many}\n' >"$work/job.yaml"
submit 65 "job.yaml:3: resources.cpu: "
printf 'name: x\ncommand: [a]\nresources: {cpu:2}\n' >"$work/job.yaml"
submit 65 "job.yaml:3: .*write a space after the colon"
printf 'name: X Y\ncommand: [a]\n' >"$work/job.yaml"
submit 65 "job.yaml:1: name: .*lower-case"
printf 'command: [a]\n' >"$work/job.yaml"
submit 65 "name: .*(required|missing)"
printf 'name: x\ncommand: [a]\ngang: {min: 4, max: 2}\n' >"$work/job.yaml"
submit 65 "job.yaml:3: gang.max"
printf 'name: [\n' >"$work/job.yaml"
submit 65 "job.yaml:"
expect 66 "No such file" "$nexus" job submit "$work/no.yaml"
printf 'exit 0\n' >"$work/program.sh"
expect 64 "memory: 4 bytes are too few for a program: add a unit" "$nexus" job submit "$work/program.sh" --memory 4
expect 74 "nexus job submit SCRIPT --files $work" "$nexus" job submit "$work"
"$nexus" job submit "$work/program.sh" --wait
expect 0 "there is no output" script -qec "'$nexus' job logs program-1" /dev/null
printf 'name: long\ncommand: [sleep, "600"]\n' >"$work/job.yaml"
env --default-signal=INT "$nexus" job submit "$work/job.yaml" --wait >"$work/watched" 2>&1 &
watcher=$!
until_true 60 "the command shows long-2" grep -q "^long-2 running" "$work/watched"
kill -INT $watcher
status=0
wait $watcher || status=$?
[ $status = 130 ] || fail "exit status $status after Ctrl-C: $(cat "$work/watched")"
expect 0 "Job long-2 continues. To stop it: nexus job stop long-2" cat "$work/watched"
[ "$(phase long-2)" = running ] || fail "Ctrl-C has stopped the job"
"$nexus" job stop long-2
# The command waits only briefly for the scheduler's reason.
until_true 60 "the reason why a job waits" expect 0 "waits: needs 1 rank.* It would not fit" \
    script -qec "'$nexus' job submit '$work/program.sh' --gpus 1" /dev/null
expect 66 "no job \"nothing-1\"; see: nexus job list" "$nexus" job show nothing-1
expect 66 "no job \"nothing-1\"" "$nexus" job logs nothing-1
expect 66 "no worker \"w9\"; see: nexus worker list" "$nexus" worker drain w9
expect 66 "no worker \"w9\"" "$nexus" worker remove w9
expect 66 "no master \"m9\"; see: nexus master list" "$nexus" master promote m9
expect 77 "token|denied|401" "$nexus" status --token wrong

# A time without a unit.
expect 0 "Times without a unit are seconds: write 30d" "$nexus" token create brief --expires 30

# The port for other nodes instead of that of the API.
other=$(sed -n 's#^bind: .*:\([0-9]*\).*#\1#p' "$dir/m1/master.yaml")
expect 69 "is this the port of the API" "$nexus" login "https://127.0.0.1:$other"
expect 69 "is this the port of the API" "$nexus" status --endpoint "https://127.0.0.1:$other"

# A worker whose join token was used already.
mkdir "$work/thief"
cp "$dir/w1/join-token" "$work/thief/token"
sed -e "s|name: w1|name: thief|" -e "s|$dir/w1|$work/thief|g" -e "s|join-token|token|" -e '/^log/,$d' \
    "$dir/w1/worker.yaml" >"$work/thief/worker.yaml"
expect 77 "used up" timeout 40 "$nexus" worker --config "$work/thief/worker.yaml"

# An existing cluster keeps its ports.
"$nexus" down --dir "$dir" >/dev/null
expect 73 "whose first port is" "$nexus" up --port 1 --dir "$dir"
expect 69 "To start it: nexus up --detach --dir $dir" "$nexus" status --dir "$dir"
expect 65 "fingerprint: expected 64 hex digits" "$nexus" login https://127.0.0.1:1 --fingerprint abc

# Wrong addresses in a master's configuration.
bad_address() { # WHAT IS SAID, SED COMMAND
    sed "$2" "$dir/m1/master.yaml" >"$work/bad.yaml"
    expect 65 "$1" timeout 20 "$nexus" master --config "$work/bad.yaml"
}
bad_address 'bind: expected tcp://ADDRESS:PORT' 's#^bind: .*#bind: "tcp://127.0.0.1:99999"#'
bad_address 'bind: expected tcp://ADDRESS:PORT' 's#^bind: .*#bind: "tcp://127.0.0.1:254x02"#'
bad_address 'bind: expected tcp://ADDRESS:PORT' 's#^bind: .*#bind: "tcp://localhost:25402"#'
bad_address 'masters.0..endpoint: expected tcp://HOST:PORT' 's#^  endpoint: .*#  endpoint: "http://m1"#'
bad_address 'masters.0..api: expected https://HOST:PORT' 's#^  api: .*#  api: "127.0.0.1:1"#'
other='- {name: m1, key: "'$(printf '%064d' 7)'", endpoint: "tcp://127.0.0.1:9"}'
bad_address "masters.1..name: masters.0. has the same name" "/^masters:/,/^root/s#^root#$other\nroot#"

# The only master of a cluster loses its log. It must not create a new cluster.
rm -rf "$dir/m1/log" "$dir/m1/ledger" "$dir/m1/founders"
expect 65 "node.key was used with a Raft log" timeout 20 "$nexus" master --config "$dir/m1/master.yaml"
