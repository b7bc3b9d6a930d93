#!/usr/bin/env bash
# Workers behind NAT restart while they train through a tunnel. Both have new keys, which their ranks do not know. One
# is process 1 of a container and not root, so it has another kind of sandbox.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/internet.sh"
. "$(dirname "$0")/tunnels.sh"

add_public server 1
add_two_homes
start_master server 198.51.100.1
start_worker w1 home1
start_at w2 w2 unshare --user --map-user=1000 --map-group=1000 --mount --pid --fork --kill-child --mount-proc \
    "$nexus" worker --master "$url" --token "$(admin worker token --site home2 2>/dev/null)" --name w2 --dir "$dir/w2" --cpu 1.5
await_workers w1 w2
start_training 2
advances 60
for worker in w1 w2; do
    admin worker rotate $worker
    expect 0 "has kept 1 rank$" admin worker restart $worker
    advances 60
done
await_path w1 w2 via_master m1
expect_same_processes

# A rank that starts after the restart is in the sandbox.
printf '%s\n' "name: look" "command: [sh, -c, 'echo runs; ! cat $dir/w2/node.key']" "resources: {cpu: 0.5}" >"$work/look.yaml"
look=$(admin job submit "$work/look.yaml" --json | field id)
expect 0 succeeded admin job watch "$look"
