# For `promtool test rules`: when the alert for an outage fires, at Prometheus's default intervals and at shorter ones.
# Each outage begins after 5 minutes. 61 s stands for a minute: real scrapes never fall on both ends of a window.
rule_files: [../docs/alerts.yml]
evaluation_interval: 1m
tests:
  - name: an outage fires at a scrape interval of a minute
    interval: 61s
    input_series:
      - series: 'leasehold_failures_total{job="shop", operation="acquire", kind="unavailable"}'
        values: 0+0x5 9+9x4
    promql_expr_test:
      - expr: &fired max(max_over_time(ALERTS{alertname="LeaseholdLocksUnavailable", alertstate="firing"}[1h]))
        eval_time: 9m
        exp_samples: [{ labels: '{}', value: 1 }]

  - name: an idle service notices it too
    interval: 61s
    input_series:
      - series: 'leasehold_reconnects_total{job="shop", outcome="failed"}'
        values: 0+0x5 9+9x4
    promql_expr_test:
      - expr: *fired
        eval_time: 9m
        exp_samples: [{ labels: '{}', value: 1 }]

  - name: a short restart that shows in two scrapes does not fire
    interval: 61s
    input_series:
      - series: 'leasehold_reconnects_total{job="shop", outcome="failed"}'
        values: 0+0x5 4 9+0x10
    promql_expr_test:
      - expr: *fired
        eval_time: 15m
        exp_samples: []

  - name: an outage fires at a scrape interval of 15 s, also if a lock is tried only twice a minute
    interval: 15s
    input_series:
      - series: 'leasehold_failures_total{job="shop", operation="acquire", kind="unavailable"}'
        values: 0+0x20 1 1 2 2 3 3 4 4 5 5 6 6 7 7
    promql_expr_test:
      - expr: *fired
        eval_time: 9m
        exp_samples: [{ labels: '{}', value: 1 }]

  - name: a restart of 30 s does not fire
    interval: 15s
    input_series:
      - series: 'leasehold_reconnects_total{job="shop", outcome="failed"}'
        values: 0+0x22 3 6 9+0x40
    promql_expr_test:
      - expr: *fired
        eval_time: 15m
        exp_samples: []

  - name: a missed period fires, and one that was done elsewhere does not
    interval: 61s
    input_series:
      - series: 'leasehold_job_runs_total{job="shop", outcome="missed"}'
        values: 0+0x5 1+0x4
      - series: 'leasehold_job_runs_total{job="shop", outcome="elsewhere"}'
        values: 0+1x10
    promql_expr_test:
      - expr: count by (outcome) (ALERTS{alertname="LeaseholdJobNotDone", alertstate="firing"})
        eval_time: 8m
        exp_samples: [{ labels: '{outcome="missed"}', value: 1 }]
