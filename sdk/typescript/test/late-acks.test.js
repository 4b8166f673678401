// Handlers that succeed after their lease has ended.
import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { broker, job, limit, marked, problem, soon, taken } from "./fake.js";

/** Waits until the job must stop, without reading its signal. */
const unseenStop = (warnings) => soon(() => warnings.some((text) => text.includes("must stop")));

for (const [name, code, end, acks, nacks] of [
  ["returns", "lease_ended", () => {}, ["a"], 0],
  ["reads its signal", "lease_ended", (delivery) => delivery.signal.aborted || once(delivery.signal, "abort"), [], 0],
  ["throws", "lease_ended", () => Promise.reject(new Error("out of paper")), [], 0],
  ["returns", "cancelled", () => {}, [], 1],
  ["returns", "ran_too_long", () => {}, [], 1],
]) {
  test(`a handler that ${name} after ${code}`, limit, async (t) => {
    const { queue, acked, of, warnings } = await broker(t, [taken(job("a", { visibility_ms: 900 }))], (call) => call.action === "extend" && problem(409, code));
    void queue.subscribe("q", (delivery) => unseenStop(warnings).then(() => end(delivery)));
    await soon(() => of("take").length > 1);
    await queue.close();
    assert.deepEqual([acked(), of("nack").length], [acks, nacks]);
  });
}

for (const [kind, again] of [["an ordinary", job], ["a marked", marked]]) {
  test(`${kind} redelivery that waits for the handler is acked, and does not run`, limit, async (t) => {
    const started = [];
    const { queue, acked, warnings } = await broker(t, [taken(job("a")), taken(again("a2", { job: "a", deliveries: 2 }))]);
    void queue.subscribe("q", (delivery) => started.push(delivery.deliveries) && unseenStop(warnings), { concurrency: 4 });
    await soon(() => acked().includes("a2"));
    assert.deepEqual(started, [1]);
  });
}

for (const [code, deliveries, want] of [["lease_ended", 2, [1]], ["ran_too_long", 2, [1, 2]], ["lease_ended", 1, [1, 1]]]) {
  test(`delivery ${deliveries} after an ack that is refused with ${code} ${want.length > 1 ? "runs" : "is only acked"}`, limit, async (t) => {
    const refused = [{ error: problem(409, code) }];
    const takes = [taken(job("a"))];
    const { queue, acked, warnings } = await broker(t, takes, (call) => {
      if (call.ack?.includes("a")) return { acks: refused, ...taken() };
      return call.action === "ack" && call.receipts.includes("a") && { results: refused };
    });
    const started = [];
    void queue.subscribe("q", (delivery) => void started.push(delivery.deliveries));
    await soon(() => warnings.some((text) => text.includes("is refused")));
    takes.push(taken(job("a2", { job: "a", deliveries })));
    await soon(() => acked().includes("a2"));
    assert.deepEqual(started, want);
  });
}
