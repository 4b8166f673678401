// The shop's mail service. It places eight orders, works on them, and ends.
import { setTimeout as sleep } from "node:timers/promises";
import { Fanfold, Reject, type Job } from "fanfold";

interface Order {
  id: number;
  email: string;
}

const queue = new Fanfold({ urls: [process.env.FANFOLD_URL ?? "http://localhost:9094"] });
const stop = new AbortController();

async function mail(worker: string, job: Job<Order>): Promise<void> {
  const order = job.data;
  if (!order.email.includes("@")) throw new Reject(`${order.email} is no address`); // a dead letter
  if (order.id === 3 && job.attempt === 1) throw new Error("the mail server is busy"); // a retry
  // Order 7 takes longer than the visibility time-out, and still runs once.
  await sleep(order.id === 7 ? 4000 : 100, undefined, { signal: job.signal });
  console.log(`mail: sent order ${order.id} at delivery ${job.deliveries}, by ${worker}`);
}

function count(job: Job<Order>): void {
  console.log(`analytics: counted order ${job.data.id}`);
}

async function unfinished(group: string): Promise<number> {
  const { ready, locked, delayed } = await queue.depth("orders", { group });
  return ready + locked + delayed;
}

async function sell(): Promise<void> {
  for (let id = 1; id <= 8; id++) {
    await queue.publish("orders", { id, email: id === 5 ? "customer.example.com" : "customer@example.com" });
  }
  while ((await unfinished("mail")) || (await unfinished("analytics"))) await sleep(200);
  stop.abort();
}

// Fan-out: each of the two queues gets every order.
await queue.declare("orders", { group: "mail", deadLetterTopic: "dlq.mail", visibility: 3000, ifDeleted: "refuse" });
await queue.declare("orders", { group: "analytics", deadLetterTopic: "dlq.analytics", ifDeleted: "refuse" });

await Promise.all([
  // Two workers of one queue compete: each order goes to one of them.
  queue.subscribe<Order>("orders", (job) => mail("north", job), { group: "mail", signal: stop.signal }),
  queue.subscribe<Order>("orders", (job) => mail("south", job), { group: "mail", signal: stop.signal }),
  queue.subscribe("orders", count, { group: "analytics", signal: stop.signal }),
  sell(),
]);
console.log(`dead letters: ${(await queue.depth("orders", { group: "mail" })).deadLetters}`);
