# Two pools whose "machines" are worker processes on this computer.
#   nexus up --workers 0 --detach
#   nexus autoscale pools.yaml
pools:
  - name: small
    site: local
    machine: {cpu: 1, memory: 1GiB}
    max: 3
    idle: 30s
    price_hour: 0.10
    add: ./add-worker
    remove: ./remove-worker
    command_timeout: 1m
    join_timeout: 1m

  - name: large
    site: local
    machine: {cpu: 4, memory: 4GiB, labels: {size: large}}
    max: 1
    idle: 30s
    price_hour: 0.60
    add: ./add-worker
    remove: ./remove-worker
    command_timeout: 1m
    join_timeout: 1m
