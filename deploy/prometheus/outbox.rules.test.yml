# Cases for the alerts: promtool test rules outbox.rules.test.yml
rule_files:
  - outbox.rules.yml

evaluation_interval: 1m

tests:
  - name: a standby takes over
    interval: 1m
    input_series:
      - {series: 'up{job="fanfold-outbox", instance="a"}', values: "1x5 0x3 1x20"}
      - {series: 'up{job="fanfold-outbox", instance="b"}', values: "1x30"}
      - {series: 'fanfold_outbox_active{job="fanfold-outbox", instance="a", table="t"}', values: "1x5 0x25"}
      - {series: 'fanfold_outbox_active{job="fanfold-outbox", instance="b", table="t"}', values: "0x6 1x24"}
      - {series: 'fanfold_outbox_oldest_row_seconds{job="fanfold-outbox", instance="b", table="t"}', values: "0x5 70 0x24"}
    promql_expr_test:
      - {expr: 'count(count_over_time(ALERTS{alertstate="firing"}[30m]))', eval_time: 30m, exp_samples: []}

  - name: no relay can publish
    interval: 1m
    input_series:
      - {series: 'up{job="fanfold-outbox", instance="a"}', values: "1x30"}
      - {series: 'fanfold_outbox_active{job="fanfold-outbox", instance="a", table="t"}', values: "0x30"}
      - {series: 'fanfold_outbox_problems{job="fanfold-outbox", instance="a", table="t"}', values: "1x30"}
      - {series: 'fanfold_outbox_refused_rows{job="fanfold-outbox", instance="a", table="t"}', values: "1x30"}
      - {series: 'fanfold_outbox_oldest_row_seconds{job="fanfold-outbox", instance="a", table="t"}', values: "0+60x30"}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 20m, exp_samples: [{labels: '{}', value: 4}]}

  - name: all relays are down
    interval: 1m
    input_series:
      - {series: 'up{job="fanfold-outbox", instance="a"}', values: "0x30"}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing", alertname="FanfoldOutboxHasNoRelay"})', eval_time: 5m, exp_samples: [{labels: '{}', value: 1}]}

  - name: the relay of one database is gone, and that of another cannot count
    interval: 1m
    input_series:
      - {series: 'up{job="fanfold-outbox", instance="a"}', values: "1x10"}
      - {series: 'fanfold_outbox_active{job="fanfold-outbox", instance="a", database="billing", table="t"}', values: "1x2 stale"}
      - {series: 'fanfold_outbox_active{job="fanfold-outbox", instance="b", database="shop", table="t"}', values: "1x30"}
    promql_expr_test:
      - expr: 'count by (alertname, database) (ALERTS{alertstate="firing"})'
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="FanfoldOutboxHasNoRelay", database="billing"}', value: 1}
          - {labels: '{alertname="FanfoldOutboxIsStuck", database="shop"}', value: 1}
