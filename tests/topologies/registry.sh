# shellcheck shell=bash disable=SC2154
# Debian's docker-registry on loopback. Source it after lib.sh.
for program in docker-registry skopeo umoci; do
    command -v $program >/dev/null || { echo "skipped: needs $program"; exit 77; }
done

# start_registry [USER PASSWORD]: sets $registry. All have the same images.
start_registry() {
    local file
    file=$(mktemp "$work/registry-XXXXXX")
    printf '%s\n' 'version: 0.1' "storage: {filesystem: {rootdirectory: $work/images}}" 'http: {addr: "127.0.0.1:0"}' >"$file"
    if [ $# != 0 ]; then
        perl -e 'print "$ARGV[0]:", crypt($ARGV[1], q($2y$04$) . "." x 22)' "$@" >"$file.users"
        echo "auth: {htpasswd: {realm: test, path: $file.users}}" >>"$file"
    fi
    docker-registry serve "$file" >"$file.log" 2>&1 &
    at_exit "kill $!"
    until_true 60 "the registry" grep "listening on" "$file.log"
    registry=$(sed -n 's/.*listening on \([0-9.:]*\).*/\1/p' "$file.log")
}

# One image is built at a time. add_layer FOLDER PLACE; set_variable NAME=VALUE; push NAME [OPTION of skopeo]...
image=$work/layout:image
umoci init --layout "$work/layout"
umoci new --image "$image"
add_layer() {
    tar -C "$1" -cf "$work/layer.tar" --exclude './dev/*' --transform "s,^\.,.${2%/},S" .
    umoci raw add-layer --image "$image" "$work/layer.tar"
    rm "$work/layer.tar"
}
set_variable() { umoci config --image "$image" --config.env "$1"; }
push() { skopeo copy --quiet --insecure-policy --dest-tls-verify=false "${@:2}" "oci:$image" "docker://$registry/$1"; }
