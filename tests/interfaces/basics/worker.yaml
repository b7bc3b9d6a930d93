name: w1
site: lab
dir: "@DIR@/w1"
token: "@DIR@/join-token"
resources: {cpu: 4, memory: 8GiB}
labels: {room: cellar}
lane: {bind: "tcp://127.0.0.1:*"}
tasks: {hide: ["@DIR@"], memory_limit: warn}
heartbeat_interval: 250ms
log: {file: "@DIR@/w1/node.log"}
masters:
  - {name: m1, key: "@KEY@", endpoint: "tcp://127.0.0.1:@PORT@", api: "https://127.0.0.1:@API_PORT@"}
