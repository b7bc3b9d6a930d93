name: m1
site: lab
dir: "@DIR@/m1"
bind: tcp://127.0.0.1:@PORT@
root: "@DIR@/root.key"
api:
  bind: 127.0.0.1
  port: @API_PORT@
  grpc_port: 0
snapshot_interval: 30s
files: {size: 1GiB, checkpoints: 1GiB}
log: {file: "@DIR@/m1/node.log", level: info}
masters:
  - {name: m1, key: "@KEY@", endpoint: "tcp://127.0.0.1:@PORT@", api: "https://127.0.0.1:@API_PORT@"}
