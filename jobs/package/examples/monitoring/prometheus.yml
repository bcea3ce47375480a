# Prometheus settings for alerts.yml and dashboard.json; see `logferry docs monitor-with-prometheus`.
# Remove the jobs that you do not run. The rules rely on these job names and on the labels `cluster` and `mirror`.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: logferry-broker
    static_configs:
      - targets: ["127.0.0.1:9464"]
        # The members of a cluster share this label.
        labels: {cluster: offline}

  - job_name: logferry-mirror
    static_configs:
      - targets: ["127.0.0.1:9465"]
        # A mirror and its standbys share this label.
        labels: {mirror: dc1}

  - job_name: logferry-load
    static_configs:
      - targets: ["127.0.0.1:9466"]

  # The node exporter serves the `metrics.file` of scheduled loads. An existing job of any name will do.
  # - job_name: logferry-node
  #   static_configs:
  #     - targets: ["127.0.0.1:9100"]
