"""boto3 and pika declare the queues that declared_test.go has put in a file. The argument is AMQP's URL."""

import sys

import boto3
import pika


def with_boto3() -> None:
    sqs, sns = boto3.client("sqs"), boto3.client("sns")
    attributes = {"FifoQueue": "true", "VisibilityTimeout": "60"}
    url = sqs.create_queue(QueueName="uploads.fifo", Attributes=attributes)["QueueUrl"]
    topic = sns.create_topic(Name="news.fifo", Attributes={"FifoTopic": "true"})["TopicArn"]
    sns.publish(TopicArn=topic, Message="hello", MessageGroupId="a", MessageDeduplicationId="1")
    assert sqs.receive_message(QueueUrl=url, WaitTimeSeconds=20)["Messages"][0]["Body"] == "hello"
    print("ok boto3")


def with_pika(url: str) -> None:
    with pika.BlockingConnection(pika.URLParameters(url)) as connection:
        channel = connection.channel()
        channel.exchange_declare("events", "topic", durable=True)
        channel.queue_declare("tasks", durable=True, arguments={"x-max-priority": 5})
        channel.basic_publish("events", "order.new", b"hello")
        assert next(channel.consume("tasks", inactivity_timeout=20))[2] == b"hello"
    print("ok pika")


if __name__ == "__main__":
    with_boto3()
    with_pika(sys.argv[1])
