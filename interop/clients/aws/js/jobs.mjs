// @ts-check
// AWS's SDK for JavaScript publishes, and sqs-consumer works the queue off. One job fails once.
import assert from 'node:assert/strict';
import { CreateTopicCommand, PublishBatchCommand, SNSClient, SubscribeCommand } from '@aws-sdk/client-sns';
import {
  CreateQueueCommand, GetQueueAttributesCommand, GetQueueUrlCommand, QueueDoesNotExist, SendMessageCommand, SQSClient,
} from '@aws-sdk/client-sqs';
import { Consumer } from 'sqs-consumer';

const endpoint = process.env.AWS_ENDPOINT_URL;
assert.ok(endpoint);
const sqs = new SQSClient({ endpoint });
const sns = new SNSClient({ endpoint });

await assert.rejects(sqs.send(new GetQueueUrlCommand({ QueueName: 'none' })), QueueDoesNotExist);
const { QueueUrl = '' } = await sqs.send(new CreateQueueCommand({ QueueName: 'js' }));
const attributes = async () => (await sqs.send(new GetQueueAttributesCommand({ QueueUrl, AttributeNames: ['All'] }))).Attributes ?? {};
const { TopicArn } = await sns.send(new CreateTopicCommand({ Name: 'js' }));
await sns.send(new SubscribeCommand({ TopicArn, Protocol: 'sqs', Endpoint: (await attributes()).QueueArn, Attributes: { RawMessageDelivery: 'true' } }));
await sns.send(new PublishBatchCommand({ TopicArn, PublishBatchRequestEntries: ['1', '2', '3'].map((Id) => ({ Id, Message: Id })) }));
await sqs.send(new SendMessageCommand({ QueueUrl, MessageBody: 'ü\r\n😀' }));
console.log('ok sdk');

/** @type {(string | undefined)[]} */
const seen = [];
const consumer = Consumer.create({
  queueUrl: QueueUrl,
  sqs,
  terminateVisibilityTimeout: true,
  handleMessage: async (message) => {
    seen.push(message.Body);
    if (message.Body === '2' && seen.indexOf('2') === seen.length - 1) throw new Error('once');
    return message;
  },
});
await new Promise((resolve, reject) => {
  let done = 0;
  consumer.on('error', reject).on('message_processed', () => ++done === 4 && resolve(undefined));
  consumer.start();
});
consumer.stop({ abort: true });
assert.deepEqual(seen.sort(), ['1', '2', '2', '3', 'ü\r\n😀']);
const left = await attributes();
assert.deepEqual([left.ApproximateNumberOfMessages, left.ApproximateNumberOfMessagesNotVisible], ['0', '0']);
console.log('ok sqs-consumer');
