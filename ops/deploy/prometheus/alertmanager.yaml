# An example for Alertmanager: critical alerts reach the person on call, the others a channel. Put your receivers here.
route:
  receiver: channel
  group_by: [alertname, quorate_cluster]
  routes:
    - matchers: [severity="critical"]
      receiver: on-call
      repeat_interval: 1h

inhibit_rules:
  # A node that is down cannot be ready either.
  - source_matchers: [alertname="QuorateNodeDown"]
    target_matchers: [alertname="QuorateNotReady"]
    equal: [instance]
  # This one names the cause.
  - source_matchers: [alertname="QuorateNeedsRecover"]
    target_matchers: [alertname="QuorateDatabaseUnusable"]
    equal: [instance]

receivers:
  - name: on-call
    webhook_configs:
      - url: http://127.0.0.1:9095/on-call
  - name: channel
    webhook_configs:
      - url: http://127.0.0.1:9095/channel
