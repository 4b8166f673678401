# What Prometheus reads of a cluster of Fanfold. ../README.md tells what to set on the
# nodes so that it gets in.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - fanfold.rules.yml
  - outbox.rules.yml

scrape_configs:
  - job_name: fanfold # the alert rules look for this name
    # For nodes with logins; README.md tells how to make the user and the files:
    # scheme: https
    # tls_config: {ca_file: ca.crt}
    # basic_auth: {username: monitoring, password_file: monitoring-password}
    static_configs:
      - targets: # all nodes, at their http.listen
          - a.example.com:9094
          - b.example.com:9094
          - c.example.com:9094
        # If this job has the nodes of several clusters, list each cluster separately, with its name:
        # labels: {cluster: production}

  # On Kubernetes the service of the pods names them all. Use this instead, also with the
  # lines for logins, and tls_config: {ca_file: ca.crt, server_name: fanfold.fanfold}
  # - job_name: fanfold
  #   dns_sd_configs:
  #     - names: [fanfold-nodes.fanfold.svc.cluster.local]
  #       type: A
  #       port: 9094

  # The relays of an outbox, at their --http-listen. Its alert rules look for this name.
  # - job_name: fanfold-outbox
  #   static_configs:
  #     - targets: [a.example.com:9095, b.example.com:9095]
