# One node for development, with all four protocols. A login is optional, so the ports stay on this machine.
services:
  fanfold:
    build: {context: .., dockerfile: deploy/Dockerfile}
    command: serve --listen=PLAINTEXT://0.0.0.0:9092,SASL_PLAINTEXT://0.0.0.0:9095 --advertise=PLAINTEXT://localhost:9092,SASL_PLAINTEXT://localhost:9095
      --sqs=0.0.0.0:9324 --amqp=0.0.0.0:5672 --apply=/queues.yaml
    environment: {APP_PASSWORD: "${APP_PASSWORD:-app}", FANFOLD_HTTP_API_ANONYMOUS: "true", FANFOLD_CONSOLE_ANONYMOUS: "true", FANFOLD_SQS_ANONYMOUS: "true", FANFOLD_AMQP_ANONYMOUS: "true"}
    ports: ["127.0.0.1:9092:9092", "127.0.0.1:9094:9094", "127.0.0.1:9095:9095", "127.0.0.1:9324:9324", "127.0.0.1:5672:5672"]
    configs: [queues.yaml]
configs:
  queues.yaml:
    content: |
      users: [{name: app, password_env: APP_PASSWORD}]
      queues: [{name: emails, max_deliveries: 7}, {name: reports}]
