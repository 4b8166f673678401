"""boto3 against SQS and SNS. The environment has the endpoint and the credentials.

Without arguments it runs the checks of the protocol, and with "signed" those of access keys. It prints
"ok NAME" or "FAIL NAME: why" for each.
"""

import json
import os
import sys
import threading
import time
import urllib.error
import urllib.request
import uuid
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError

ENDPOINT = os.environ["AWS_ENDPOINT_URL"]
ONCE = Config(retries={"total_max_attempts": 1})
sqs = boto3.client("sqs", config=ONCE)
sns = boto3.client("sns", config=ONCE)

Message = dict[str, Any]
Check = Callable[[], None]
checks: list[Check] = []
signed_checks: list[Check] = []


def check(f: Check) -> Check:
    checks.append(f)
    return f


def signed(f: Check) -> Check:
    signed_checks.append(f)
    return f


def same(got: object, want: object) -> None:
    assert got == want, f"got {got!r}, want {want!r}"


def refused(code: str, call: Callable[..., object], status: int = 400, **parameters: object) -> ClientError:
    try:
        call(**parameters)
    except ClientError as e:
        same((e.response["Error"]["Code"], e.response["ResponseMetadata"]["HTTPStatusCode"]), (code, status))
        return e
    raise AssertionError(f"no {code}")


class Queue:
    def __init__(self, fifo: bool = False, **attributes: str) -> None:
        if fifo:
            attributes |= {"FifoQueue": "true", "ContentBasedDeduplication": "true"}
        self.url: str = sqs.create_queue(QueueName=uuid.uuid4().hex + ".fifo" * fifo, Attributes=attributes)["QueueUrl"]
        self.arn: str = sqs.get_queue_attributes(QueueUrl=self.url, AttributeNames=["QueueArn"])["Attributes"]["QueueArn"]
        self.fifo = fifo

    def send(self, body: str = "x", group: str = "g", **parameters: object) -> Message:
        if self.fifo:
            parameters["MessageGroupId"] = group
        answer: Message = sqs.send_message(QueueUrl=self.url, MessageBody=body, **parameters)
        return answer

    def receive(self, **parameters: object) -> list[Message]:
        messages: list[Message] = sqs.receive_message(QueueUrl=self.url, **parameters).get("Messages", [])
        return messages

    def bodies(self, most: int = 10) -> list[str]:
        return [m["Body"] for m in self.receive(MaxNumberOfMessages=most)]

    def handle(self, **parameters: object) -> dict[str, str]:
        """Sends and receives a message, and returns the parameters that name it."""
        self.send()
        return {"QueueUrl": self.url, "ReceiptHandle": self.receive(**parameters)[0]["ReceiptHandle"]}

    def await_count(self, attribute: str, count: int) -> None:
        end = time.monotonic() + 30
        while sqs.get_queue_attributes(QueueUrl=self.url, AttributeNames=[attribute])["Attributes"][attribute] != str(count):
            assert time.monotonic() < end, f"{attribute} does not become {count}"
            time.sleep(0.05)


@check
def url_has_the_endpoint() -> None:
    same(sqs.create_queue(QueueName="a")["QueueUrl"], ENDPOINT + "/000000000000/a")


@check
def missing_queue() -> None:
    e = refused("AWS.SimpleQueueService.NonExistentQueue", sqs.get_queue_url, QueueName="none")
    assert isinstance(e, sqs.exceptions.QueueDoesNotExist)


@check
def empty_receive() -> None:
    assert "Messages" not in sqs.receive_message(QueueUrl=Queue().url)


@check
def md5_of_attributes() -> None:
    sent = Queue().send(MessageAttributes={"Hello": {"DataType": "String", "StringValue": "There"}})
    same(sent["MD5OfMessageAttributes"], "a311262e065454b75da111d535b8dacd")


@check
def empty_body() -> None:
    refused("MissingParameter", Queue().send, body="")


def send_batch(*bodies: str) -> Message:
    answer: Message = sqs.send_message_batch(QueueUrl=Queue().url, Entries=[{"Id": str(i), "MessageBody": b} for i, b in enumerate(bodies)])
    return answer


@check
def batch_fails_in_part() -> None:
    answer = send_batch("a", "\x01", "c")
    same([[e["Id"] for e in answer[part]] for part in ("Successful", "Failed")], [["0", "2"], ["1"]])


@check
def batch_too_long() -> None:
    refused("AWS.SimpleQueueService.BatchRequestTooLong", lambda: send_batch("a" * 524288, "b" * 524289))


@check
def garbage_handle() -> None:
    refused("ReceiptHandleIsInvalid", sqs.delete_message, QueueUrl=Queue().url, ReceiptHandle="garbage")


@check
def delete_twice() -> None:
    handle = Queue().handle()
    sqs.delete_message(**handle)
    sqs.delete_message(**handle)


@check
def visibility_after_delete() -> None:
    handle = Queue().handle()
    sqs.delete_message(**handle)
    refused("InvalidParameterValue", sqs.change_message_visibility, 400, VisibilityTimeout=9, **handle)


@check
def delete_after_time_out() -> None:
    q, f = Queue(), Queue(fifo=True)
    of_q, of_f = q.handle(VisibilityTimeout=1), f.handle(VisibilityTimeout=1)
    q.await_count("ApproximateNumberOfMessages", 1)
    f.await_count("ApproximateNumberOfMessages", 1)
    sqs.delete_message(**of_q)
    same(q.bodies(), [])
    refused("InvalidParameterValue", sqs.delete_message, 400, **of_f)


@check
def visibility_zero() -> None:
    q = Queue()
    q.send()
    first, second = q.receive(VisibilityTimeout=0)[0], q.receive(VisibilityTimeout=0)[0]
    assert first["MessageId"] == second["MessageId"] and first["ReceiptHandle"] != second["ReceiptHandle"]


@check
def long_poll_sees_a_change_of_visibility() -> None:
    q = Queue()
    threading.Timer(0.2, sqs.change_message_visibility, kwargs={"VisibilityTimeout": 0, **q.handle(VisibilityTimeout=600)}).start()
    began = time.monotonic()
    assert q.receive(WaitTimeSeconds=20) and time.monotonic() - began < 15


@check
def fifo_gives_many_of_a_group() -> None:
    f = Queue(fifo=True)
    for body in ("a1", "b1", "a2"):
        f.send(body, group=body[0])
    same([f.bodies(2), f.bodies(2)], [["a1", "a2"], ["b1"]])


@check
def duplicates_across_groups() -> None:
    f = Queue(fifo=True)
    f.send(group="a")
    f.send(group="b")
    same(f.bodies() + f.bodies(), ["x"])


@check
def fifo_refuses_a_delay() -> None:
    refused("InvalidParameterValue", Queue(fifo=True).send, DelaySeconds=2)


@check
def purge_twice() -> None:
    url = Queue().url
    sqs.purge_queue(QueueUrl=url)
    refused("AWS.SimpleQueueService.PurgeQueueInProgress", sqs.purge_queue, 403, QueueUrl=url)


def dead_letter() -> tuple[Queue, Queue]:
    dlq = Queue()
    q = Queue(RedrivePolicy=json.dumps({"deadLetterTargetArn": dlq.arn, "maxReceiveCount": 1}))
    sent = q.send()
    same([len(q.receive(VisibilityTimeout=0)), len(q.receive())], [1, 0])
    same([m["MessageId"] for m in dlq.receive(WaitTimeSeconds=20, VisibilityTimeout=0)], [sent["MessageId"]])
    return q, dlq


@check
def dead_letter_keeps_its_id() -> None:
    dead_letter()


@check
def move_task() -> None:
    q, dlq = dead_letter()
    sqs.start_message_move_task(SourceArn=dlq.arn)
    same([m["Body"] for m in q.receive(WaitTimeSeconds=20)], ["x"])


@check
def topic_to_queues() -> None:
    raw, wrapped, topic = Queue(), Queue(), sns.create_topic(Name="news")["TopicArn"]
    sns.subscribe(TopicArn=topic, Protocol="sqs", Endpoint=raw.arn, Attributes={"RawMessageDelivery": "true"})
    sns.subscribe(TopicArn=topic, Protocol="sqs", Endpoint=wrapped.arn)
    attributes = {"a": {"DataType": "Binary", "BinaryValue": b"\x00"}}
    sns.publish(TopicArn=topic, Message="hello", MessageAttributes=attributes)
    (m,) = raw.receive(MessageAttributeNames=["All"])
    same((m["Body"], m["MessageAttributes"]), ("hello", attributes))
    (m,) = wrapped.receive(MessageAttributeNames=["All"])
    same((m.get("MessageAttributes"), json.loads(m["Body"])["MessageAttributes"]), (None, {"a": {"Type": "Binary", "Value": "AA=="}}))


@check
def topic_lists_and_errors() -> None:
    topic = sns.create_topic(Name="t.fifo", Attributes={"FifoTopic": "true"}, Tags=[{"Key": "k", "Value": "v"}])["TopicArn"]
    assert {"TopicArn": topic} in sns.list_topics()["Topics"]
    same(sns.list_tags_for_resource(ResourceArn=topic)["Tags"], [{"Key": "k", "Value": "v"}])
    same(sns.list_subscriptions_by_topic(TopicArn=topic)["Subscriptions"], [])
    entry = {"Id": "1", "Message": "m", "MessageGroupId": "g", "MessageDeduplicationId": "d"}
    answer = sns.publish_batch(TopicArn=topic, PublishBatchRequestEntries=[entry])
    same((answer["Failed"], sorted(answer["Successful"][0])), ([], ["Id", "MessageId", "SequenceNumber"]))
    sns.delete_topic(TopicArn=topic)
    assert isinstance(refused("NotFound", sns.get_topic_attributes, 404, TopicArn=topic), sns.exceptions.NotFoundException)


def status_of(url: str) -> int:
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url) as answer:
            return int(answer.status)
    except urllib.error.HTTPError as e:
        return e.code


@signed
def right_key() -> None:
    topic_to_queues()


@signed
def wrong_keys() -> None:
    key = os.environ["AWS_ACCESS_KEY_ID"]
    refused("SignatureDoesNotMatch", boto3.client("sqs", aws_access_key_id=key, aws_secret_access_key="x").list_queues, 403)
    refused("InvalidClientTokenId", boto3.client("sns", aws_access_key_id="x", aws_secret_access_key="x").list_topics, 403)
    same(status_of(ENDPOINT + "/?Action=ListQueues"), 403)


@signed
def presigned_url() -> None:
    topic = sns.create_topic(Name="presigned")["TopicArn"]
    url = sns.generate_presigned_url("publish", {"TopicArn": topic, "Message": "a b+ü~*"}, HttpMethod="GET")
    same([status_of(url), status_of(url.replace("Message=a", "Message=b"))], [200, 403])


def run(f: Check) -> str:
    try:
        f()
    except Exception as e:  # noqa: BLE001 - each check is reported by itself
        return f"FAIL {f.__name__}: {e!r}"
    return f"ok {f.__name__}"


if __name__ == "__main__":
    with ThreadPoolExecutor(1 if sys.argv[1:] else 4) as pool:
        print("\n".join(pool.map(run, signed_checks if sys.argv[1:] else checks)))
