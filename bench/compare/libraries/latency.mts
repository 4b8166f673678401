// node latency.mjs URLS QUEUE WARM_UP_MS DURATION_MS publishes 200 jobs a second to a worker with 8 handlers.
// It prints p50, p99 and p99.9 of the milliseconds from the call of publish to the start of the handler.
// The publisher and the worker share this process and its clock, but each has its own client.
import { setTimeout as sleep } from "node:timers/promises";
import { Fanfold } from "fanfold";

type Mail = { number: number; sentAt: number; text: string };

const intervalMs = 5;
const urls = process.argv[2].split(",");
const name = process.argv[3];
const warmUp = Math.ceil(Number(process.argv[4]) / intervalMs);
const count = warmUp + Math.ceil(Number(process.argv[5]) / intervalMs);
const seen = new Set<number>();
const latencies: number[] = [];
const done = new AbortController();
const publisher = new Fanfold({ urls });
const worker = new Fanfold({ urls });

function handle({ data }: { data: Mail }) {
  if (data.number >= warmUp && !seen.has(data.number)) latencies.push(performance.now() - data.sentAt);
  seen.add(data.number);
  if (seen.size === count) done.abort();
}

/** Keeps to the schedule without waiting for confirmations, so that a broker's pause counts for every job that it delays. */
async function publishAll() {
  const began = performance.now();
  const confirmations = [];
  for (let number = 0; number < count; number++) {
    const earlyMs = began + number * intervalMs - performance.now();
    if (earlyMs > 0) await sleep(earlyMs);
    confirmations.push(publisher.publish(name, { number, sentAt: performance.now(), text: "x".repeat(1024) }));
  }
  await Promise.all(confirmations);
}

await publisher.declare(name);
await Promise.all([worker.subscribe<Mail>(name, handle, { concurrency: 8, signal: done.signal }), publishAll()]);
const { ready, locked, delayed } = await publisher.depth(name);
await Promise.all([publisher.close(), worker.close()]);
if (ready || locked || delayed) throw new Error("not all jobs are acknowledged");

latencies.sort((a, b) => a - b);
console.log([0.5, 0.99, 0.999].map((share) => latencies[Math.ceil(share * latencies.length) - 1]).join(" "));
