# Alerts for `fanfold outbox relay`. They are apart from those of the cluster, because relays run beside
# their database. Each of them counts the same table, so the alerts take the maximum.
groups:
  - name: fanfold-outbox
    rules:
      - alert: FanfoldOutboxIsStuck
        # Or the active relay cannot count the rows.
        expr: >-
          max without (instance, pod) (fanfold_outbox_oldest_row_seconds{job="fanfold-outbox"}) > 60
          or max without (instance, pod) (fanfold_outbox_active{job="fanfold-outbox"}) == 1
          unless max without (instance, pod) (fanfold_outbox_oldest_row_seconds{job="fanfold-outbox"})
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "Jobs wait in the outbox {{ $labels.table }} of {{ $labels.database }}"
          description: "See why: fanfold outbox status"

      - alert: FanfoldOutboxHasNoRelay
        # It remembers an outbox for an hour, also if its relays have left service discovery.
        expr: >-
          max without (instance, pod) (max_over_time(fanfold_outbox_active{job="fanfold-outbox"}[1h]))
          unless max without (instance, pod) (fanfold_outbox_active{job="fanfold-outbox"}) == 1
          or max without (instance, pod) (up{job="fanfold-outbox"}) == 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "No relay publishes the outbox {{ $labels.table }} of {{ $labels.database }}"
          description: "The relays are down, or cannot reach the database or the brokers. See their logs."

      - alert: FanfoldOutboxRelayNotReady
        expr: fanfold_outbox_problems{job="fanfold-outbox"} > 0 or up{job="fanfold-outbox"} == 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "The relay {{ $labels.instance }} does not work"
          description: "Its /readyz and its log say why."

      - alert: FanfoldOutboxRowsRefused
        expr: max without (instance, pod) (fanfold_outbox_refused_rows{job="fanfold-outbox"}) > 0
        for: 2m
        labels: {severity: ticket}
        annotations:
          summary: "The outbox {{ $labels.table }} of {{ $labels.database }} has rows that cannot be published"
          description: "See their errors: fanfold outbox status"

      # The other rules select the job by its name, so they would be silent. A Prometheus without relays raises no alert.
      - alert: FanfoldOutboxNotMonitored
        expr: count by (job) (fanfold_outbox_active) unless on () up{job="fanfold-outbox"}
        for: 10m
        labels: {severity: page}
        annotations:
          summary: "Relays are scraped by the job {{ $labels.job }}, so no other outbox alert can fire"
          description: "Rename the job to fanfold-outbox, or replace that name in the rules."
