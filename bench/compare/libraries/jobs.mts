// node jobs.mjs URL QUEUE COUNT fills a queue of Fanfold or of BullMQ, and empties it with 64 handlers.
// It prints the jobs a second. The first fifth of the jobs is the warm-up.
import { once } from "node:events";
import { Queue, Worker } from "bullmq";
import { Fanfold } from "fanfold";

type Mail = { number: number; text: string };

const [url, name] = process.argv.slice(2);
const count = Number(process.argv[4]);
const warmUp = Math.floor(count / 5);
const concurrency = 64;
const seen = new Set<number>();
const done = new AbortController();
let began = 0;

function* batches(): Generator<Mail[]> {
  for (let first = 0; first < count; first += 1000) {
    yield Array.from({ length: Math.min(1000, count - first) }, (_, i) => ({ number: first + i, text: "x".repeat(100) }));
  }
}

async function handle(job: { data: Mail }) {
  seen.add(job.data.number);
  if (seen.size === warmUp) began = performance.now();
  if (seen.size < count) return;
  console.log((1000 * (count - warmUp)) / (performance.now() - began));
  done.abort();
}

async function withFanfold() {
  const client = new Fanfold({ urls: [url] });
  await client.declare(name);
  for (const batch of batches()) await client.publishBatch(name, batch.map((data) => ({ data })));
  await client.subscribe<Mail>(name, handle, { concurrency, signal: done.signal });
  const { ready, locked, delayed } = await client.depth(name);
  await client.close();
  if (ready || locked || delayed) throw new Error("not all jobs are acknowledged");
}

async function withBullMQ() {
  const connection = { url };
  const queue = new Queue(name, { connection });
  for (const batch of batches()) await queue.addBulk(batch.map((data) => ({ name: "mail", data })));
  const worker = new Worker<Mail>(name, handle, { connection, concurrency });
  await once(done.signal, "abort");
  await worker.close();
  const completed = await queue.getCompletedCount();
  await queue.obliterate();
  await queue.close();
  if (completed !== count) throw new Error("not all jobs are acknowledged");
}

await (url.startsWith("redis:") ? withBullMQ() : withFanfold());
