# For `promtool test rules`: the rule for an election without a leader. `./test alerts` copies it from docs/monitoring.md.
rule_files: [election.yml]
evaluation_interval: 1m
tests:
  - name: it fires once the task of every candidate has ended, whatever other locks are held
    interval: 61s
    input_series:
      - series: 'leasehold_family_leases{job="shop", family="scheduler", instance="a"}'
        values: 1+0x5 0+0x10
      - series: 'leasehold_family_leases{job="shop", family="orders", instance="a"}'
        values: 1+0x15
      - series: 'leasehold_family_leases{job="billing", family="scheduler", instance="b"}'
        values: 1+0x15
    promql_expr_test:
      - expr: &fired count(max_over_time(ALERTS{alertname="NoLeader", alertstate="firing"}[1h]))
        eval_time: 7m
        exp_samples: []
      - expr: *fired
        eval_time: 9m
        exp_samples: [{ labels: '{}', value: 1 }]

  - name: it fires if no process has ever led, so that there is no series
    interval: 61s
    input_series: []
    promql_expr_test:
      - expr: *fired
        eval_time: 3m
        exp_samples: [{ labels: '{}', value: 1 }]

  - name: a new leader that is first scraped a minute after the old one has exited does not fire
    interval: 61s
    input_series:
      - series: 'leasehold_family_leases{job="shop", family="scheduler", instance="a"}'
        values: 1+0x5 stale
      - series: 'leasehold_family_leases{job="shop", family="scheduler", instance="b"}'
        values: _x7 1+0x10
    promql_expr_test:
      - expr: *fired
        eval_time: 15m
        exp_samples: []
