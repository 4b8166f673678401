// Command go publishes to a FIFO topic with AWS's SDK for Go, and works off the subscribed queue. It is a
// module of its own, so that only the long run compiles the SDK.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sns"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
)

func must[T any](v T, err error) T {
	if err != nil {
		fmt.Println("FAIL sdk:", err)
		os.Exit(1)
	}
	return v
}

func main() {
	ctx := context.Background()
	cfg := aws.Config{
		Region: os.Getenv("AWS_REGION"), BaseEndpoint: new(os.Getenv("AWS_ENDPOINT_URL")),
		Credentials: aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
			return aws.Credentials{AccessKeyID: os.Getenv("AWS_ACCESS_KEY_ID"), SecretAccessKey: os.Getenv("AWS_SECRET_ACCESS_KEY")}, nil
		}),
	}
	queues, topics := sqs.NewFromConfig(cfg), sns.NewFromConfig(cfg)
	if _, err := queues.GetQueueUrl(ctx, &sqs.GetQueueUrlInput{QueueName: new("none")}); !errors.As(err, new(*types.QueueDoesNotExist)) {
		must(0, fmt.Errorf("a missing queue: %w", err))
	}
	url := must(queues.CreateQueue(ctx, &sqs.CreateQueueInput{QueueName: new("go.fifo"), Attributes: map[string]string{"FifoQueue": "true"}})).QueueUrl
	arn := must(queues.GetQueueAttributes(ctx, &sqs.GetQueueAttributesInput{QueueUrl: url, AttributeNames: []types.QueueAttributeName{"QueueArn"}})).Attributes["QueueArn"]
	topic := must(topics.CreateTopic(ctx, &sns.CreateTopicInput{
		Name: new("go.fifo"), Attributes: map[string]string{"FifoTopic": "true", "ContentBasedDeduplication": "true"},
	})).TopicArn
	must(topics.Subscribe(ctx, &sns.SubscribeInput{TopicArn: topic, Protocol: new("sqs"), Endpoint: &arn, Attributes: map[string]string{"RawMessageDelivery": "true"}}))
	must(queues.SendMessage(ctx, &sqs.SendMessageInput{QueueUrl: url, MessageBody: new("ü"), MessageGroupId: new("g"), MessageDeduplicationId: new("1")}))
	for _, text := range []string{"a", "b", "a", "c"} {
		must(topics.Publish(ctx, &sns.PublishInput{TopicArn: topic, Message: &text, MessageGroupId: new("g")}))
	}
	for _, want := range []string{"ü", "a", "b", "c"} {
		got := must(queues.ReceiveMessage(ctx, &sqs.ReceiveMessageInput{QueueUrl: url, WaitTimeSeconds: 20})).Messages
		if len(got) != 1 || *got[0].Body != want {
			must(0, fmt.Errorf("got %d messages, and not %q", len(got), want))
		}
		must(queues.DeleteMessage(ctx, &sqs.DeleteMessageInput{QueueUrl: url, ReceiptHandle: got[0].ReceiptHandle}))
	}
	fmt.Println("ok sdk")
}
