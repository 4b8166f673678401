topics:
  - name: orders
    partitions: 6
    configs: {retention.ms: 7d}
queues:
  - name: emails
    max_deliveries: 7
    visibility: 2m
  - name: orders
    group: billing
    order_by_key: true
  - name: hooks
    push: http://127.0.0.1:9/jobs
    push_timeout: 30s
    push_secret_file: push
  - name: old
    absent: true
sqs_queues:
  - name: uploads-dead
  - name: uploads
    attributes:
      VisibilityTimeout: 60
      RedrivePolicy: {deadLetterTargetArn: "arn:aws:sqs:us-east-1:000000000000:uploads-dead", maxReceiveCount: 5}
    tags: {team: media}
sns_topics:
  - name: news
sns_subscriptions:
  - topic: news
    queue: uploads
    attributes: {RawMessageDelivery: true, FilterPolicy: {kind: [picture]}}
vhosts:
  - name: staging
policies:
  - {name: short, pattern: "^tasks", apply_to: queues, definition: {max-length: 10000}}
exchanges:
  - {name: events, type: topic}
amqp_queues:
  - name: tasks
    arguments: {x-max-priority: 5}
bindings:
  - {source: events, queue: tasks, routing_key: "order.*"}
schedules:
  - {name: digest, topic: emails, cron: "0 7 * * *", zone: Europe/Berlin, value: '{"kind":"digest"}'}
users:
  - name: shop
    password_file: shop
    acls:
      - producer: emails
      - {worker: orders, group: billing}
      - {allow: "read,describe", topic: "orders*"}
      - {allow: describe, cluster: true}
quotas:
  - {user: shop, produce: 10MiB}
