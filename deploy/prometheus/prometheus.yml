# Scrapes a cluster of three nodes on this computer: prometheus --config.file=prometheus.yml
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yml]

scrape_configs:
  - job_name: kommander
    static_configs:
      - targets: ["127.0.0.1:7101", "127.0.0.1:7102", "127.0.0.1:7103"]
    # If the HTTP API has tokens and TLS:
    # authorization: { credentials_file: /etc/prometheus/kommander-token }
    # scheme: https
    # tls_config: { ca_file: /etc/prometheus/kommander-ca.pem }
