// The shop's mail service. It places eight orders, works on them, and ends.
import { setTimeout as sleep } from "node:timers/promises";
import { Fanfold, Reject, Tasks } from "fanfold";

const client = new Fanfold({ urls: [process.env.FANFOLD_URL ?? "http://localhost:9094"] });
// The queues are created on first use. These short times keep the example quick.
const tasks = new Tasks(client, { queues: { receipts: { visibility: 3000, backoff: 1000 } } });
const sendReceipt = tasks.define<{ order: number; email: string }>("send_receipt", { queue: "receipts" });
const countSale = tasks.define<{ order: number }>("count_sale", { queue: "sales" });

sendReceipt.handle(async ({ order, email }, job) => {
  if (!email.includes("@")) throw new Reject(`${email} is no address`); // a dead letter
  if (order === 3 && job.attempt === 1) throw new Error("the mail server is busy"); // a retry
  // Order 7 takes longer than the visibility timeout, and still runs once.
  await sleep(order === 7 ? 4000 : 100, undefined, { signal: job.signal });
  console.log(`mail: sent order ${order} at delivery ${job.deliveries}`);
});

countSale.handle(({ order }) => console.log(`analytics: counted order ${order}`));

async function unfinished(queue: string): Promise<number> {
  const { ready, locked, delayed } = await client.depth(queue);
  return ready + locked + delayed;
}

async function sell(stop: AbortController): Promise<void> {
  for (let order = 1; order <= 8; order++) {
    await sendReceipt.enqueue({ order, email: order === 5 ? "customer.example.com" : "customer@example.com" });
    await countSale.enqueue({ order });
  }
  while ((await unfinished("receipts")) || (await unfinished("sales"))) await sleep(200);
  stop.abort();
}

const stop = new AbortController();
await Promise.all([tasks.work({ concurrency: 2, signal: stop.signal }), sell(stop)]);
console.log(`dead letters: ${(await client.depth("receipts")).deadLetters}`);
