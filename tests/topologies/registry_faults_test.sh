#!/usr/bin/env bash
# The puller with a registry that limits pulls, or that has zstd layers in Docker's format. A small server gives these answers.
# shellcheck disable=SC1091,SC2154
. "$(dirname "$0")/lib.sh"
command -v skopeo >/dev/null || { echo "skipped: needs skopeo"; exit 77; }
cat >"$work/registry.py" <<'END'
import http.server, json, os, sys
DOCKER = "application/vnd.docker."
blob = {"size": 2, "digest": "sha256:" + "0" * 64}
manifest = {"schemaVersion": 2, "mediaType": DOCKER + "distribution.manifest.v2+json",
            "config": {**blob, "mediaType": DOCKER + "container.image.v1+json"},
            "layers": [{**blob, "mediaType": DOCKER + "image.rootfs.diff.tar.zstd"}]}
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        limits = "/manifests/" in self.path and os.path.exists(sys.argv[1])
        self.send_response(429 if limits else 200)
        self.send_header("Retry-After", "0")
        self.send_header("Content-Type", "application/json" if limits else manifest["mediaType"])
        self.end_headers()
        self.wfile.write(json.dumps({"errors": [{"code": "TOOMANYREQUESTS"}]} if limits else manifest).encode())
server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
print(server.server_port, flush=True)
server.serve_forever()
END
/usr/bin/python3 -IS "$work/registry.py" "$work/limits" >"$work/port" 2>/dev/null &
at_exit "kill $!"
until_true 60 "the registry" test -s "$work/port"
mkdir "$work/cache"
pull() { timeout 120 "$nexus" --pull "$work/cache" "job.$1" "127.0.0.1:$(<"$work/port")/$2" "" </dev/null; }

expect 69 "zstd only in OCI's format" pull 1 base:v1
touch "$work/limits"
expect 69 "limits pulls: wait, or log in" pull 2 base:v1
entry=$(echo "$work"/cache/image-*)
touch "$entry/manifest" # as if the first pull had succeeded
expect 0 "the image that this tag had before: sha256:${entry##*-}" pull 3 base:v1
