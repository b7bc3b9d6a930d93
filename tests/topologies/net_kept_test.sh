#!/usr/bin/env bash
# A model does not fit on the master, and stays on a worker behind NAT. Then that worker is killed while it sends the
# outputs of another job: it continues after its restart, although another worker has room for the rank.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/internet.sh"
. "$(dirname "$0")/tunnels.sh"

add_public server 1
add_two_homes
start_master server 198.51.100.1 7443 "files: {size: 18MiB}"
start_worker w1 home1
await_workers w1
mkdir "$work/project"
cd "$work/project" || exit
shows() { admin job show "$1" | grep -E "$2"; }
kill_w1() {
    kill -9 "$(pid_of w1)"
    until_true 60 "w1 is lost" eval 'admin worker list | grep -E "^w1 .* (lost|unreachable) "'
}
restart_w1() {
    start_at w1 w1 "$nexus" worker --config "$dir/w1/worker.yaml"
    await_workers w1
}
# shellcheck disable=SC2016
echo 'echo ran; head -c "$1" /dev/urandom >model; cksum <model >sum' >train.sh
python_fetch() {
    at server env no_proxy=localhost NEXUS_API_ENDPOINT="$admin_url" NEXUS_TOKEN="$admin_token" \
        NEXUS_AUTHORITY="$dir/m1/api-cert.pem" PYTHONPATH="$build/python" /usr/bin/python3 -c '
import nexus
job = nexus.Client().job("train-1")
job.wait()
job.fetch("python", rank=0)'
}
is_whole() { [ "$(cksum <"$1/model")" = "$(cat "$1/sum")" ] || fail "$1/model is damaged"; }

stays='model \(19\.[0-9]+ MiB\) stays on worker w1 until 2[0-9-]+ [0-9:]+ UTC'
expect 0 "$stays" admin job submit train.sh -o model -o sum --wait -- 20000000
expect 0 "Reason: .*files.size" admin job show train-1
[ "$(du -sk "$dir/m1/chunks" | cut -f 1)" -lt 1000 ] || fail "the master has got chunks of the model"
expect 0 "job train-1, rank 0: $stays" admin worker drain w1
admin worker undrain w1 >/dev/null

kill_w1
admin job fetch train-1 --rank 0 first >errors 2>&1 && fail "fetch succeeds without the model"
grep -qE "model is on worker w1" errors || fail "fetch does not say where the model is: $(cat errors)"
[ "$(ls first)" = sum ] || fail "fetch has written: $(ls first)"
expect 1 "model is on worker w1" python_fetch
[ "$(ls python)" = sum ] || fail "Python has written: $(ls python)"
restart_w1
expect 0 "$stays" python_fetch
is_whole python
expect 0 "^2 files" admin job fetch train-1 --rank 0 first
is_whole first

at home1 tc qdisc add dev wan root tbf rate 1mbit burst 16k limit 32k
admin job submit train.sh -o model -o sum -- 4000000 >/dev/null
until_true 60 "the progress" shows train-2 "sends its outputs: [0-9.]+ of 3.8 MiB"
start_worker w2 home2
await_workers w2
kill_w1
at home1 tc qdisc del dev wan root
restart_w1
expect 0 succeeded admin job watch train-2
expect 0 "succeeded +0 +0 +w1" admin job show train-2
[ "$(admin job logs train-2)" = ran ] || fail "the output of the rank is: $(admin job logs train-2)"
admin job fetch train-2 --rank 0 second >/dev/null
is_whole second

expect 0 "only w1 has these outputs" admin worker remove w1
expect 66 "worker w1 was removed" admin job fetch train-1 third
