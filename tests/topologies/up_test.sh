#!/usr/bin/env bash
# nexus up starts a cluster that has lost a node, and returns when the workers can take work.
. "$(dirname "$0")/lib.sh"
start_cluster --masters 3 --workers 2 >/dev/null

# A removed worker whose directory is gone, or empty, is made anew.
"$nexus" worker remove w2 >/dev/null
"$nexus" down >/dev/null
rm -rf "$dir/w2"
expect 0 "3 masters, 2 workers" "$nexus" up --detach
"$nexus" worker remove w1 >/dev/null
"$nexus" down >/dev/null
find "$dir/w1" -mindepth 1 -delete
expect 0 "3 masters, 2 workers" "$nexus" up --detach

# Both have had work in their former run: now they get new work at once, a rank each.
kill -STOP "$(cat "$dir/supervisor.pid")" # as Ctrl-Z does
expect 0 "is stopped" timeout 60 "$nexus" down
"$nexus" up --detach >/dev/null
printf 'name: two\ncommand: ["true"]\ngang: {min: 2}\nplacement: spread\n' >"$work/two.yaml"
expect 0 "succeeded" "$nexus" job submit "$work/two.yaml" --wait
[ "$("$nexus" job show two-1 --json | grep -oE '"worker_name": ?"w[12]"' | sort -u | wc -l)" = 2 ] ||
    fail "one worker got both ranks: $("$nexus" job show two-1)"

# A worker and a master that can't start are named; the others run.
"$nexus" down >/dev/null
rm -rf "$dir/m2"
echo broken >"$dir/w1/node.key"
output=$("$nexus" up --detach 2>&1) || fail "$output"
for text in "2 masters, 1 worker, 2 sites" "w1 cannot start: .*node.key" "m2 cannot start"; do
    grep -qE "$text" <<<"$output" || fail "expected \"$text\", got: $output"
done
