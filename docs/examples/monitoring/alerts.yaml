# Alerts for a Nexus cluster. docs/details/metrics.md explains the metrics.
groups:
  - name: nexus-masters
    rules:
      - alert: NexusNoLeader
        expr: sum(nexus_raft_leader) < 1 or absent(nexus_raft_leader)
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: No master leads. Jobs continue to run, but nothing can be submitted or moved.
      - alert: NexusMasterDown
        expr: up{role="master"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Master {{ $labels.node }} does not answer. Another failure may end the majority.
      - alert: NexusMasterLags
        expr: scalar(max(nexus_raft_commit_index)) - nexus_ledger_applied_index > 10000
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Master {{ $labels.node }} is {{ $value }} log entries behind the others.
      - alert: NexusElections
        expr: changes(nexus_raft_term[10m]) > 3
        labels: {severity: warning}
        annotations:
          summary: The leader changes often. Masters are overloaded, or their network loses messages.
      - alert: NexusDiskDamage
        expr: nexus_raft_damaged_index > 0
        labels: {severity: critical}
        annotations:
          summary: The disk of master {{ $labels.node }} returns damaged data. Replace it.
      - alert: NexusDiskFull
        expr: nexus_disk_free_bytes < 1e9
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The disk of master {{ $labels.node }} has {{ $value | humanize1024 }}B left. The master stops when it is full.
      - alert: NexusLedgerFull
        expr: nexus_ledger_used_bytes / nexus_ledger_limit_bytes > 0.7 or nexus_raft_log_used_bytes / nexus_raft_log_limit_bytes > 0.7
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The state of master {{ $labels.node }} uses {{ $value | humanizePercentage }} of its limit. At 80 % changes are rejected.
  - name: nexus-workers
    rules:
      - alert: NexusWorkersLost
        expr: max(nexus_workers{state="lost"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} workers are lost. nexus worker list names them."
      - alert: NexusJobsWait
        expr: max(nexus_jobs{phase="queued"}) > 0 and max(nexus_jobs{phase="running"}) == 0
        for: 15m
        labels: {severity: info}
        annotations:
          summary: "{{ $value }} jobs wait, and none runs. nexus job list says why."
  - name: nexus-network
    rules:
      - alert: NexusAnomaly
        expr: max by (rule) (increase(nexus_anomalies_total[70m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "The rule {{ $labels.rule }} has raised an anomaly. nexus anomalies says what it has seen."
