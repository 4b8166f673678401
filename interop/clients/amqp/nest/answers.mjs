// @ts-check
// answers.mjs URL: a microservice of NestJS whose large answers come by direct reply-to. It prints "ok NAME" or
// "FAIL NAME: why" for each check. The broker must allow messages of 32 MiB.

import 'reflect-metadata'

import assert from 'node:assert/strict'

import { Controller, Module } from '@nestjs/common'
import { NestFactory } from '@nestjs/core'
import { ClientProxyFactory, MessagePattern, Transport } from '@nestjs/microservices'
import { firstValueFrom, timeout } from 'rxjs'

const MiB = 1 << 20

/** @typedef {{id: number, bytes: number}} Order */

/** @param {Order} order */
const reportFor = ({ id, bytes }) => `${id}`.padEnd(bytes, '.')

class Reports {
  /** @param {Order} order */
  make(order) {
    return reportFor(order)
  }
}
class App {}

// JavaScript has no syntax for these decorators.
MessagePattern('report')(Reports.prototype, 'make', { value: Reports.prototype.make })
Controller()(Reports)
Module({ controllers: [Reports] })(App)

/** @type {import('@nestjs/microservices').RmqOptions} */
const broker = { transport: Transport.RMQ, options: { urls: [process.argv[2]], queue: 'nest-reports', maxMessageSize: 32 * MiB } }
const service = await NestFactory.createMicroservice(App, { ...broker, logger: ['error'] })
await service.listen()
const client = ClientProxyFactory.create(broker)
await client.connect()

/** @param {Order} order */
async function ask(order) {
  const answer = await firstValueFrom(client.send('report', order).pipe(timeout(120_000)))
  assert.ok(answer === reportFor(order), `report ${order.id} differs`)
}

const checks = {
  'a hundred answers of 1 MiB at once': () => Promise.all(Array.from({ length: 100 }, (_, id) => ask({ id, bytes: MiB }))),
  'an answer of 24 MiB': () => ask({ id: 0, bytes: 24 * MiB }),
}
for (const [name, check] of Object.entries(checks)) {
  try {
    await check()
    console.log('ok', name)
  } catch (e) {
    console.log(`FAIL ${name}: ${e}`)
    process.exitCode = 1
  }
}
await client.close()
await service.close()
