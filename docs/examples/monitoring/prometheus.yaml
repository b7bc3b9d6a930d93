# Prometheus for a Nexus cluster. Replace the address of a master, and write the two files:
#   nexus token create prometheus --role viewer --expires 365d > nexus-token
#   cp nexus-cluster/authority.pem .              the certificates of the masters
global:
  scrape_interval: 15s
rule_files:
  - alerts.yaml
scrape_configs:
  - job_name: nexus
    scheme: https
    authorization: &authorization
      type: Bearer
      credentials_file: nexus-token
    tls_config: &tls
      ca_file: authority.pem
    http_sd_configs: # masters and workers; the masters pass on the metrics of workers
      - url: https://m1.example.org:7443/api/v1/scrape-targets
        authorization: *authorization
        tls_config: *tls
