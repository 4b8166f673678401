// Handlers that succeed after their lease has ended.
import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { broker, job, limit, marked, problem, soon, taken } from "./fake.js";

/** Waits until the job must stop, without reading its signal. */
const unseenStop = (warnings) => soon(() => warnings.some((text) => text.includes("must stop")));

for (const [name, code, end, acks, nacks] of [
  ["returns", "lease_ended", () => {}, ["a"], 0],
  ["reads its signal", "lease_ended", (delivery) => delivery.signal.aborted || once(delivery.signal, "abort"), [], 0],
  ["throws", "lease_ended", () => Promise.reject(new Error("out of paper")), [], 0],
  ["returns", "cancelled", () => {}, [], 1],
  ["returns", "ran_too_long", () => {}, ["a"], 0],
  ["reads its signal", "ran_too_long", (delivery) => delivery.signal.aborted || once(delivery.signal, "abort"), [], 1],
]) {
  test(`a handler that ${name} after ${code}`, limit, async (t) => {
    const { queue, acked, of, warnings } = await broker(t, [taken(job("a", { visibility_ms: 3000 }))], (call) => call.action === "extend" && problem(409, code));
    void queue.subscribe("q", (delivery) => unseenStop(warnings).then(() => end(delivery)));
    await soon(() => of("take").length > 1);
    await queue.close();
    assert.deepEqual([acked(), of("nack").length], [acks, nacks]);
    assert.equal(warnings.some((text) => text.includes("job a is not acknowledged")), name === "reads its signal" && code === "lease_ended");
  });
}

function refusingAcksOf(receipt, code) {
  const refused = [{ error: problem(409, code) }];
  return (call) => {
    if (call.ack?.includes(receipt)) return { acks: refused, ...taken() };
    return call.action === "ack" && call.receipts.includes(receipt) && { results: refused };
  };
}

for (const [kind, again] of [["an ordinary", job], ["a marked", marked]]) {
  test(`${kind} redelivery that waits for a success goes back before the earlier ack is repeated`, limit, async (t) => {
    const started = [];
    const events = [];
    const refuse = refusingAcksOf("a", "lease_ended");
    const { queue, acked, of, warnings } = await broker(t, [taken(job("a")), taken(again("a2", { job: "a", deliveries: 2 }))], async (call) => {
      if (call.action === "take") {
        events.push("take");
        await sleep(100); // in place of a long poll, which would get a job that goes back
        events.push("take ends");
      } else if (call.not_started) {
        events.push("give back");
      } else if (events.includes("give back") && call.action === "ack") {
        events.push(`ack ${call.receipts}`);
      }
      return !events.includes("give back") && refuse(call);
    });
    void queue.subscribe("q", async (delivery) => {
      started.push(delivery.deliveries);
      await unseenStop(warnings);
      await soon(() => of("take").length > 2);
    }, { concurrency: 4 });
    await soon(() => events.includes("give back") && events.includes("take", events.indexOf("give back")));
    assert.deepEqual([...new Set(events.slice(events.indexOf("give back") - 1))].slice(0, 4), ["take ends", "give back", "ack a", "take"]);
    assert.deepEqual([started, [...new Set(acked())]], [[1], ["a"]]);
  });
}

test("a further redelivery by the open take goes back too", limit, async (t) => {
  const started = [];
  const refuse = refusingAcksOf("a", "lease_ended");
  const takes = [taken(job("a")), taken(job("a2", { job: "a", deliveries: 2 })), taken(job("a3", { job: "a", deliveries: 3 }))];
  const { queue, givenBack, of, warnings } = await broker(t, takes, async (call) => {
    if (call.action === "take" && takes.length === 1) await soon(() => warnings.some((text) => text.includes("is sent again")));
    return givenBack().length === 0 && refuse(call);
  });
  void queue.subscribe("q", async (delivery) => {
    started.push(delivery.deliveries);
    await soon(() => of("take").length > 2);
  }, { concurrency: 4 });
  await soon(() => givenBack().length + started.length === 3);
  assert.deepEqual([started, givenBack().toSorted()], [[1], ["a2", "a3"]]);
});

for (const [code, returned] of [["lease_ended", ["a2"]], ["ran_too_long", []]]) {
  test(`a job with the name of a success runs if the broker refuses the earlier ack with ${code}`, limit, async (t) => {
    const takes = [taken(job("a"))];
    const { queue, acked, givenBack, warnings } = await broker(t, takes, refusingAcksOf("a", code));
    const started = [];
    void queue.subscribe("q", (delivery) => void started.push(delivery.deliveries));
    await soon(() => warnings.some((text) => text.includes("is refused")));
    takes.push(...[...returned, "a3"].map((receipt) => taken(job(receipt, { job: "a", deliveries: 2 }))));
    await soon(() => acked().includes("a3"));
    assert.deepEqual([started, givenBack(), acked().includes("a2")], [[1, 2], returned, false]);
  });
}

test("a marked redelivery that waits for a failure goes back", limit, async (t) => {
  const started = [];
  const { queue, givenBack, warnings } = await broker(t, [taken(job("a")), taken(marked("a2", { job: "a", deliveries: 2 }))]);
  void queue.subscribe("q", async (delivery) => {
    started.push(delivery.deliveries);
    await unseenStop(warnings);
    throw new Error("out of paper");
  }, { concurrency: 4 });
  await soon(() => givenBack().length > 0 || started.length > 1);
  assert.deepEqual([started, givenBack()], [[1], ["a2"]]);
});
