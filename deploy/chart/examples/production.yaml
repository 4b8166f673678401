# Three nodes with access from outside, a queue whose workers KEDA scales, and nightly backups.
racksFromZones: true
sqs: true
amqp: true
settings:
  log.retention.ms: 604800000
external:
  domain: queues.example.com
  sourceRanges: [192.0.2.0/24]
declared:
  queues:
    - {name: emails, max_deliveries: 7}
keda:
  enabled: true
  workers:
    - {deployment: email-workers, group: emails, max: 50}
backup:
  schedule: "0 3 * * *"
  url: s3://backups/fanfold
envFrom:
  - secretRef: {name: aws} # AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_REGION
