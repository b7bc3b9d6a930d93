#!/usr/bin/env bash
# Three homes train, and a worker appears beside the master. It is too small for a rank, but its link is fast. So it
# takes over all parts, and each home then sends its gradient only. The homes serve again when it is killed.
# The ranks check each update.
# shellcheck source=tests/topologies/wan.sh
. "$(dirname "$0")/../wan.sh"
homes=(a b c) floats=60000
start_wan "${homes[@]}" hub
start_masters hub
for home in "${homes[@]}"; do
    set_link "$home" up rate_kbit=4000 queue_kib=80 delay_ms=5
    set_link "$home" down rate_kbit=20000 queue_kib=256 delay_ms=5
    start_worker "$home" "w$home"
done
until_true 60 "the homes" workers_are_up wa wb wc

cat >"$work/adder.yaml" <<YAML
name: adder
command: ["$build/tests/adder", "$floats", "$work/end"]
gang: {min: 3}
resources: {cpu: 2}
aggregation: {shards: 3, chunk_size: 16KiB, codec: none, learning_rate: 1, momentum: 0}
YAML
job=$("$nexus" job submit "$work/adder.yaml")
shows() { "$nexus" job show "$job" | grep -E "$1"; }
version() { "$nexus" job metrics "$job" --name version --json | field value | cut -d. -f1; }
has_reached() { [ "$(version)" -ge "$1" ]; }
count_sent() { for home in "${homes[@]}"; do at "$home" cat /proc/net/dev; done | awk '$1 == "wan:" {n += $10} END {print n}'; }

# Prints what a home sends in a step, in percent of the model.
measure() {
    local first before
    until_true 120 "a step" has_reached 1
    until_true 120 "a step at these places" has_reached $(($(version) + 3))
    first=$(version) before=$(count_sent)
    until_true 120 "further steps" has_reached $((first + 16))
    echo $((100 * ($(count_sent) - before) / (($(version) - first) * 3 * 4 * floats)))
}

until_true 60 "the homes serve" shows '^Links: '
without=$(measure)

mkdir -m 700 "$dir/whub"
"$nexus" worker token --site hub >"$dir/whub/token" 2>/dev/null
start_at hub "$build/nexus" worker --master "https://$(address hub):7441" --token "$dir/whub/token" \
    --name whub --cpu 0.5 --dir "$dir/whub" 2>"$work/whub.log"
hub=$!
until_true 180 "the fast worker serves" shows '^  hub +3/3 '
expect 0 'moves to worker whub: an exchange will be about [0-9.]+ times as fast when site hub serves' "$nexus" events
expect 0 'takes over on worker whub' "$nexus" events
with=$(measure)
echo "a home has sent $without % of the model in a step, and $with % with the fast worker"
# By calculation 167 % and 100 %. Headers and acknowledgements add to both.
((with * 4 < without * 3)) || fail "the homes send too much"

disown "$hub"
kill -9 "$hub"
has_left_hub() { shows '^Aggregators: 3/3 ready, each' && ! shows whub; }
until_true 120 "the homes serve again" has_left_hub
until_true 60 "steps without the fast worker" has_reached $(($(version) + 3))
touch "$work/end"
"$nexus" job watch "$job" >/dev/null || fail "the training: $("$nexus" job show "$job")"
if shows ' succeeded +[1-9]'; then fail "a rank has restarted"; fi
