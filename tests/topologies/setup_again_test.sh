#!/usr/bin/env bash
# Commands in a directory that has older contents: they keep what it has, or say what they change or do not use.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/lib.sh"
cd "$work"
export HOME=$work
unset NEXUS_JOIN_TOKEN NEXUS_AUTHORITY

start_cluster --masters 1 --workers 1
url=$("$nexus" status --json | field api)
token=$("$nexus" worker token 2>/dev/null)
worker() { env -u NEXUS_DIR timeout 60 "$nexus" worker --dir pc "$@"; }
start() {
    : >pc.log
    env -u NEXUS_DIR "$nexus" worker --dir pc "$@" >pc.log 2>&1 &
    pid=$!
    until_true 60 "the worker is ready" grep -q "ready for work" pc.log
}
stop() { kill "$pid" && wait "$pid"; }
# shellcheck disable=SC2016
at_exit 'kill "${pid:-}"'
shows() { until_true 60 "$1 has $2" expect 0 "$2" "$nexus" worker show "$1" --json; }

start --master "$url" --token "$token" --name pc --cpu 0.5 --memory 1GiB --gpus 2 --labels disk=ssd --lane none
stop

# Without options it keeps all of them, and what its owner has added.
sed -i "s|^tasks:|& # mine\n  hide: [$work/private]|" pc/worker.yaml
cp pc/worker.yaml edited
start
shows pc '"cpu": ?0.5, ?"memory": ?1073741824, ?"gpus": ?2'
shows pc '"disk": ?"ssd"'
expect 73 "another node runs" worker --cpu 1
stop
expect 65 "write the unit" worker --memory 16
cmp edited pc/worker.yaml
expect 1 "" grep "^nexus: " pc.log

# Options change only their fields. Those that count only at the first start get a warning.
start --cpu 0.25 --gpus all --labels "" --name other --site far --token "$("$nexus" worker token 2>/dev/null)"
shows pc '"cpu": ?0.25, ?"memory": ?1073741824, ?"gpus": ?0'
stop
sed -e 's/cpu: 0.5/cpu: 0.25/; s/gpus: 2/gpus: 0/; /disk: ssd/d; s/^labels:$/& {}/' edited | diff - pc/worker.yaml
for text in "changed resources.cpu, resources.gpus, labels in" "name other is not used" "site far is not used" "token is not used"; do
    expect 0 "$text" cat pc.log
done

# So do the options for protection. A worker that runs cannot take them, and the command says so.
mkdir data out odd:rw
ln -s data link
tasks() { sed -n '/^tasks:/,/^[a-z]/p' "$1/worker.yaml" | tr -d " \n\"'"; }
start --isolate --share out:rw --share "$work/link/:ro" --users "ann, bob" --limit-cpu --allow-unprotected
expect 0 "nothing has changed" worker --upgrade --isolate --users ann,bob
expect 73 "cannot change tasks.users while" worker --upgrade --users ann
stop
for text in "share:.$(pwd -P)/out:rw.$work/link[^/:]" users:.ann.bob; do expect 0 "$text" tasks pc; done
expect 66 "--share: cannot use nowhere: No such" worker --share nowhere:rw
expect 65 "rename it" worker --share odd:rw:ro
expect 65 "--users: expected" worker --users ,
start --share "$work/link"
stop
expect 0 "^nexus: warning: --share $(pwd -P)/out:rw no longer applies[^/]*$" grep "no longer" pc.log
start --share "" --users ""
stop
expect 0 "changed tasks.share, tasks.users in" cat pc.log
for text in isolate limit_cpu allow_unprotected; do expect 0 "$text:true" tasks pc; done

# A file that cannot be changed in place is written anew, and its former text stays beside it.
cp pc/worker.yaml plain
value() { sed -n "s/^ *$1: //p" plain | tr -d "\"'" | head -1; }
as_json() {
    printf '{"name": "pc", "site": "%s", "dir": "pc", "master_urls": ["%s"], "resources": {"cpu": 0.25, "memory": "1GiB"},' "$(value site)" "$url"
    printf '"masters": [{"name": "m1", "key": "%s", "endpoint": "%s"}]}' "$(value key)" "$(value endpoint)"
}
with_anchor() { sed 's/cpu: 0.25/cpu: \&cores 0.25/; s/^labels:.*/labels: {cores: *cores}/' plain; }
for form in as_json with_anchor; do
    "$form" | tee edited >pc/worker.yaml
    start --cpu 0.75
    stop
    cmp edited pc/worker.yaml.old
    expect 0 "only in pc/worker.yaml.old" cat pc.log
    expect 0 "^  cpu: 0.75$" cat pc/worker.yaml
    expect 0 "^  memory: 1GiB$" cat pc/worker.yaml
done
expect 0 "cores: .?0.25" cat pc/worker.yaml

# Neither a wrong option nor a broken file changes the file.
cp pc/worker.yaml edited
expect 65 "the options: labels" worker --labels $'a=\e'
cmp edited pc/worker.yaml
echo "hidden: [/a]" | tee -a edited >>pc/worker.yaml
expect 65 "pc/worker.yaml:[0-9]+: .*hidden" worker --cpu 1
expect 65 "--cpu is not used" "$nexus" worker --config pc/worker.yaml --cpu 1
mv pc/membership .
expect 65 "pc/worker.yaml:[0-9]+: .*hidden" worker --master "$url" --token "$token"
cmp edited pc/worker.yaml

# nexus login --dir keeps an endpoint with a name, and root leaves no file that the master cannot read.
"$nexus" login --dir "$dir/m1"
sed -i s/127.0.0.1/localhost/ "$dir/m1/client.yaml"
"$nexus" login --dir "$dir/m1"
expect 0 "https://localhost:" cat "$dir/m1/client.yaml"
if [ "$(id -u)" = 0 ] && chown 65534 "$dir/m1/node.key" 2>/dev/null; then
    expect 77 "run this command as its user" "$nexus" login --dir "$dir/m1"
    chown 0 "$dir/m1/node.key"
fi

# nexus up
"$nexus" down
echo "# mine" >>"$dir/w1/worker.yaml"
mv "$dir/cluster.yaml" .
expect 73 "cluster.yaml is missing" start_cluster
mv cluster.yaml "$dir"
start_cluster --cpu 0.05 --isolate --share ./out/../link/
shows w1 '"cpu": ?0.05'
expect 0 "# mine" cat "$dir/w1/worker.yaml"
for text in isolate:true "share:.$(pwd -P)/link[^/]"; do expect 0 "$text" tasks "$dir/w1"; done
expect 0 "isolate: true" cat "$dir/cluster.yaml"

# nexus doctor shows that, but uses the login only at its own address.
expect 0 "protection +(pc, )?w1" "$nexus" doctor "$url"
expect 0 "protection +the workers were not checked" "$nexus" doctor "${url/127.0.0.1/localhost}"
