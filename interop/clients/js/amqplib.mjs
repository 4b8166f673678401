// @ts-check
// amqplib.mjs URL: jobs with amqplib. It prints "ok NAME" or "FAIL NAME: why" for each.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { EventEmitter, on, once } from 'node:events'

import amqp from 'amqplib'

/** @typedef {import('amqplib').ConfirmChannel} Channel */
/** @typedef {import('amqplib').ConsumeMessage} Message */

/**
 * Consumes a queue, and returns a function that waits for its next message.
 * @param {Channel} channel
 * @param {string} queue
 * @param {import('amqplib').Options.Consume} [options]
 * @returns {Promise<() => Promise<Message>>}
 */
async function consume(channel, queue, options) {
  const source = new EventEmitter()
  const messages = on(source, 'message', { signal: AbortSignal.timeout(60_000) })
  await channel.consume(queue, (message) => source.emit('message', message), options)
  return async () => (await messages.next()).value?.[0]
}

/** @type {Record<string, (channel: Channel) => Promise<void>>} */
const jobs = {
  async 'confirmed jobs in order'(channel) {
    await channel.assertQueue('js jobs')
    for (let i = 0; i < 500; i++) channel.sendToQueue('js jobs', Buffer.from(`${i}`), { persistent: true })
    await channel.waitForConfirms()
    assert.equal((await channel.checkQueue('js jobs')).messageCount, 500)
    await channel.prefetch(20)
    const next = await consume(channel, 'js jobs')
    for (let i = 0; i < 500; i++) {
      const message = await next()
      assert.equal(message.content.toString(), `${i}`)
      channel.ack(message)
    }
    assert.equal((await channel.deleteQueue('js jobs')).messageCount, 0)
  },

  async 'a large message with every type of header'(channel) {
    const headers = {
      text: 'Grüße', small: -7, large: 2 ** 40, real: 0.5, yes: true, none: null, bytes: Buffer.from([0, 255]),
      list: [1, 'two', { three: 3 }], time: { '!': 'timestamp', value: 1 }, price: { '!': 'decimal', value: { places: 2, digits: 199 } },
    }
    const body = randomBytes(900_000)
    await channel.assertQueue('js large')
    channel.sendToQueue('js large', body, { headers, messageId: 'm', type: 'order', appId: 'shop', contentType: 'image/png' })
    const message = await channel.get('js large', { noAck: true })
    assert.ok(message && message.content.equals(body))
    const { messageId, type, appId, contentType } = message.properties
    assert.deepEqual([messageId, type, appId, contentType], ['m', 'order', 'shop', 'image/png'])
    assert.deepEqual(message.properties.headers, headers)
  },

  async 'retries by dead letters'(channel) {
    await channel.assertQueue('js work', { deadLetterExchange: '', deadLetterRoutingKey: 'js wait' })
    await channel.assertQueue('js wait', { deadLetterExchange: '', deadLetterRoutingKey: 'js work', messageTtl: 20 })
    const next = await consume(channel, 'js work')
    channel.sendToQueue('js work', Buffer.from('job'))
    channel.nack(await next(), false, false)
    channel.nack(await next(), false, false)
    const message = await next()
    channel.ack(message)
    const deaths = message.properties.headers?.['x-death']?.map((death) => [death.queue, death.reason, death.count])
    assert.deepEqual(deaths, [['js wait', 'expired', 2], ['js work', 'rejected', 2]])
  },

  // NestJS calls its services in this way.
  async 'direct reply-to'(channel) {
    await channel.assertQueue('js calls', { durable: false })
    const nextCall = await consume(channel, 'js calls', { noAck: true })
    const nextReply = await consume(channel, 'amq.rabbitmq.reply-to', { noAck: true })
    channel.sendToQueue('js calls', Buffer.from('ping'), { replyTo: 'amq.rabbitmq.reply-to', correlationId: '1' })
    const { replyTo, correlationId } = (await nextCall()).properties
    channel.sendToQueue(replyTo, Buffer.from('pong'), { correlationId })
    const reply = await nextReply()
    assert.deepEqual([reply.content.toString(), reply.properties.correlationId], ['pong', '1'])
  },

  async 'a message without a route is returned'(channel) {
    const returned = once(channel, 'return', { signal: AbortSignal.timeout(60_000) })
    channel.publish('amq.topic', 'js.nowhere', Buffer.from('lost'), { mandatory: true })
    await channel.waitForConfirms()
    const [{ fields, content }] = await returned
    assert.deepEqual([fields.replyCode, fields.replyText, content.toString()], [312, 'NO_ROUTE', 'lost'])
  },
}

const connection = await amqp.connect(process.argv[2])
for (const [name, job] of Object.entries(jobs)) {
  try {
    const channel = await connection.createConfirmChannel()
    channel.on('error', (e) => console.error(e))
    await job(channel)
    await channel.close()
    console.log(`ok ${name}`)
  } catch (e) {
    console.log(`FAIL ${name}: ${String(e).replaceAll('\n', ' ')}`)
    process.exitCode = 1
  }
}
await connection.close()
