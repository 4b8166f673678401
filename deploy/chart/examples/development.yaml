# One node with all protocols and without logins, for tests.
replicas: 1
secure: false
sqs: true
amqp: true
storage: {size: 1Gi}
