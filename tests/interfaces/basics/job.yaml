name: greet
command: [sh, -c, 'echo "$(cat words.txt) $WHO from $NEXUS_RANK of $NEXUS_WORLD_SIZE"; echo "$PASSWORD" | tr a-z A-Z >result.txt']
files: [words.txt]
outputs: [result.txt]
secrets: [PASSWORD]
env: {WHO: world}
labels: {team: tests}
gang: {min: 2}
resources: {cpu: 0.1, memory: 64MiB}
constraints: {labels: {room: cellar}}
sites: [lab]
prefer: cheap
priority: 3
max_runtime: 10m
restart: {attempts: 1, delay: 200ms}
stop: {signal: TERM, grace: 2s}
