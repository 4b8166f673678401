#!/usr/bin/env bash
# The AWS CLI: a topic with a filter, and its queue.
set -euo pipefail
aws() { command aws --endpoint-url "$AWS_ENDPOINT_URL" --output text "$@"; }
url=$(aws sqs create-queue --queue-name cli)
topic=$(aws sns create-topic --name cli)
aws sns subscribe --topic-arn "$topic" --protocol sqs --notification-endpoint arn:aws:sqs:us-east-1:000000000000:cli \
  --attributes '{"RawMessageDelivery":"true","FilterPolicyScope":"MessageBody","FilterPolicy":"{\"n\":[2]}"}'
aws sns publish-batch --topic-arn "$topic" --publish-batch-request-entries '[{"Id":"1","Message":"{\"n\":1}"},{"Id":"2","Message":"{\"n\":2}"}]'
[ "$(aws sqs receive-message --queue-url "$url" --max-number-of-messages 10 --query 'Messages[].Body')" = '{"n":2}' ]
aws sqs delete-queue --queue-url "$url"
echo ok cli
