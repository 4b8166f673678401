// How a worker reports the end of each attempt: isolation, shutdowns, hangs, lost takes, errors and histories.
import assert from "node:assert/strict";
import { once } from "node:events";
import { hostname } from "node:os";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Reject, RetryAfter, Snooze } from "../dist/index.js";
import { makeJob } from "../dist/testing.js";
import { broker, fake, job, limit, marked, never, problem, soon, taken, takenAt05 } from "./fake.js";

const last = (receipt) => job(receipt, { last_attempt: true });
const isVerdict = (call) => call.receipts && call.action !== "extend";

/** Runs a handler for one job, and returns the request with its verdict. */
async function verdictFor(t, response, handler, options) {
  const { queue, calls } = await broker(t, [response]);
  const done = queue.subscribe("q", (delivery) => handler(delivery, queue), options);
  await soon(() => calls.some(isVerdict));
  await queue.close();
  await done;
  const { group: _, receipts: __, ...verdict } = calls.find(isVerdict);
  return verdict;
}

test("a marked job waits for the handlers and acks of all clients, and for the confirmation of its start", limit, async (t) => {
  const events = [];
  const otherTakes = [taken(job("other"))];
  const other = await broker(t, otherTakes, async (call) => {
    if (call.action !== "ack") return;
    await sleep(100); // a slow confirmation, which the marked job must not overtake
    events.push("ack confirmed");
  });
  const takes = [];
  const own = await broker(t, takes, (call) => void (call.alone && events.push(`report ${call.receipts}`)));
  void other.queue.subscribe("q", async (delivery) => {
    events.push(`run ${delivery.name}`);
    if (delivery.name !== "other") return;
    takes.push(taken(job("prefetched"), marked("a", { visibility_ms: 900 }), marked("b")));
    await soon(() => own.of("extend").length > 0);
    otherTakes.push(taken(job("later")));
  });
  void own.queue.subscribeBatch("q", async (batch) => {
    events.push(`run ${batch.map((delivery) => delivery.name)}`);
    await sleep(20); // time for another job to start by mistake
    events.push("end");
  }, { concurrency: 4 });
  await soon(() => events.includes("run later"));
  const distinct = events.filter((event, i) => event === "end" || events.indexOf(event) === i); // a late report is repeated
  assert.deepEqual(distinct, ["run other", "ack confirmed", "report a", "run a", "end", "report b", "run b", "end", "run later"]);
  assert.deepEqual(own.givenBack(), ["prefetched"]);
  assert.equal(own.of("extend")[0].started, undefined);
});

test("a marked job does not run if the broker refuses its start", limit, async (t) => {
  const started = [];
  const { queue, acked } = await broker(t, [taken(marked("a")), taken(job("b"))], (call) => call.started && problem(409, "lease_ended"));
  void queue.subscribe("q", (delivery) => void started.push(delivery.name));
  await soon(() => acked().includes("b"));
  assert.deepEqual(started, ["b"]);
});

test("a shutdown gives a waiting marked job back", limit, async (t) => {
  const { queue, givenBack, of } = await broker(t, [taken(job("a")), taken(marked("b", { visibility_ms: 900 }))]);
  const done = queue.subscribe("q", () => soon(() => givenBack().length > 0), { concurrency: 2 });
  await soon(() => of("extend").length > 0);
  await queue.close();
  await done;
  assert.deepEqual(givenBack(), ["b"]);
  assert.ok(of("extend").every((call) => !call.started));
});

test("a marked job does not wait for a handler that ignores its stop", limit, async (t) => {
  const takes = [taken(job("hung", { visibility_ms: 900 })), taken(marked("a"))];
  const { queue, acked } = await broker(t, takes, (call) => call.action === "extend" && call.receipts[0] === "hung" && problem(409, "ran_too_long"));
  void queue.subscribe("q", (delivery) => (delivery.name === "hung" ? never : undefined), { concurrency: 2 });
  await soon(() => acked().length > 0);
  assert.deepEqual(acked(), ["a"]);
});

test("last attempts run together if the broker isolates jobs", limit, async (t) => {
  const { queue, acked } = await broker(t, [taken(last("a"), last("b"))]);
  let running = 0;
  void queue.subscribe("q", () => ++running && soon(() => running === 2), { concurrency: 2 });
  await soon(() => acked().length === 2);
});

test("at Fanfold 0.5 a second last attempt goes back unstarted, and runs after the first", limit, async (t) => {
  const takes = [takenAt05(last("a"), last("b"))];
  const { queue, acked, givenBack, of } = await broker(t, takes);
  void queue.subscribe("q", () => soon(() => givenBack().length > 0), { concurrency: 8 });
  await soon(() => acked().length === 1);
  takes.push(takenAt05(last("b")));
  await soon(() => acked().length === 2);
  assert.deepEqual([acked(), givenBack(), of("snooze")], [["a", "b"], ["b"], []]);
});

const outlastGrace = (delivery, queue) => queue.close({ grace: 0 }).then(() => once(delivery.signal, "abort"));
const raise = (error) => Promise.reject(error);
const interrupted = { action: "nack", interrupted: true };
const summary = ({ action, interrupted: flag }) => (flag ? { action, interrupted: flag } : { action });

for (const [name, end, want] of [
  ["returns", () => {}, interrupted],
  ["throws", () => raise(new Error("aborted")), interrupted],
  ["never returns", () => never, interrupted],
  ["snoozes", () => raise(new Snooze(0)), { action: "snooze" }],
  ["rejects", () => raise(new Reject("bad")), { action: "reject" }],
]) {
  test(`a handler that ${name} after the grace period`, limit, async (t) => {
    const verdict = await verdictFor(t, taken(job("a")), (delivery, queue) => outlastGrace(delivery, queue).then(end));
    assert.deepEqual(summary(verdict), want);
  });
}

for (const [name, end, want] of [
  ["returns", () => {}, { action: "ack" }],
  ["throws", () => raise(new Error("out of paper")), interrupted],
  ["asks for a retry", () => raise(new RetryAfter(1)), { action: "nack" }],
  ["rejects", () => raise(new Reject("bad")), { action: "reject" }],
  ["snoozes", () => raise(new Snooze(0)), { action: "snooze" }],
  ["is aborted by job.shutdown", (delivery) => sleep(limit.timeout, undefined, { signal: delivery.shutdown }), interrupted],
]) {
  test(`a handler that ${name} during the grace period`, limit, async (t) => {
    const seen = [];
    const verdict = await verdictFor(t, taken(job("a")), async (delivery, queue) => {
      seen.push(delivery.shutdown.aborted);
      await queue.close();
      seen.push(delivery.shutdown.aborted, delivery.signal.aborted);
      await end(delivery);
    });
    assert.deepEqual([seen, summary(verdict)], [[false, true, false], want]);
  });
}

test("Fanfold 0.5 gets no field that it would refuse", limit, async (t) => {
  const failure = await verdictFor(t, takenAt05(job("a")), () => raise(new Error("out of paper")));
  assert.deepEqual(failure, { action: "nack", reason: "out of paper" });
  const stopped = await verdictFor(t, takenAt05(job("a")), outlastGrace);
  assert.deepEqual(Object.keys(stopped), ["action", "reason"]);
});

test("a redelivered job stops the handler that has lost its lease, and waits for it", limit, async (t) => {
  const events = [];
  const { queue, acked, of } = await broker(t, [taken(job("a")), taken(job("a2", { job: "a", deliveries: 2, visibility_ms: 900 }))]);
  void queue.subscribe("q", async (delivery) => {
    events.push(`start ${delivery.deliveries}`);
    if (delivery.deliveries > 1) return;
    await soon(() => delivery.signal.aborted && of("extend").length > 0);
    events.push(delivery.signal.reason.code);
  }, { concurrency: 2 });
  await soon(() => acked().length > 0);
  assert.deepEqual([events, acked(), of("snooze")], [["start 1", "lease_ended", "start 2"], ["a2"], []]);
});

test("a batch handler that sees a stop acknowledges no other job", limit, async (t) => {
  const { queue, acked, of } = await broker(t, [taken(job("a"), job("b")), taken(job("a2", { job: "a", deliveries: 2 }))]);
  void queue.subscribeBatch("q", async (batch) => {
    if (batch.length === 2) await soon(() => batch[0].signal.aborted);
  }, { concurrency: 2 });
  await soon(() => acked().includes("a2") && of("nack").some((call) => call.receipts[0] === "b" && call.interrupted));
  assert.deepEqual(acked(), ["a2"]);
});

test("a batch handler that throws because of a stop fails no other job", limit, async (t) => {
  const { queue, of } = await broker(t, [taken(job("a"), job("b")), taken(job("a2", { job: "a", deliveries: 2 }))]);
  void queue.subscribeBatch("q", async (batch) => {
    if (batch.length === 2) await sleep(limit.timeout, undefined, { signal: batch[0].signal });
  }, { concurrency: 2 });
  const nackOfB = () => of("nack").find((call) => call.receipts.includes("b"));
  await soon(nackOfB);
  assert.equal(nackOfB().interrupted, true);
});

test("last attempts that went back are taken one per handler, and then batches again", limit, async (t) => {
  const takes = [taken(last("a"), last("b"), last("c")), taken(last("b2")), taken(last("c2"))];
  const { queue, of, givenBack } = await broker(t, takes);
  void queue.subscribeBatch("q", () => {}, { concurrency: 1, batchSize: 10 });
  await soon(() => of("take").length >= 4 && givenBack().length === 2);
  assert.deepEqual(of("take").slice(0, 4).map((call) => call.max), ["10", "1", "1", "10"]);
});

const deliveryOfA = (n) => taken(job(`a${n}`, { job: "a", deliveries: n, visibility_ms: 900 }));

test("a job that hangs runs again until it has half of the handlers, and then fails", limit, async (t) => {
  const takes = [deliveryOfA(1)];
  const started = [];
  const { queue, of } = await broker(t, takes, (call) => call.action === "extend" && problem(409, "ran_too_long"));
  void queue.subscribe("q", async (delivery) => {
    started.push(delivery.deliveries);
    await once(delivery.signal, "abort");
    takes.push(deliveryOfA(delivery.deliveries + 1));
    await never;
  }, { concurrency: 4 });
  await soon(() => of("nack").length > 0);
  assert.deepEqual([started, of("nack")[0].receipts, of("snooze")], [[1, 2], ["a3"], []]);
  assert.match(of("nack")[0].reason, /still hang in 2 of this worker's 4 handlers/);
});

/** Returns once a batch of "good" and "bad" hangs because of "bad". `hung` lists the jobs of each hanging call. */
async function hangingBatch(t, concurrency) {
  const takes = [taken(job("good", { visibility_ms: 900 }), job("bad", { visibility_ms: 900 }))];
  const hung = [];
  const node = await broker(t, takes, (call) => call.action === "extend" && problem(409, "ran_too_long"));
  void node.queue.subscribeBatch("q", async (batch) => {
    const names = batch.map((delivery) => delivery.name);
    if (!names.includes("bad")) return;
    await Promise.all(batch.map((delivery) => once(delivery.signal, "abort")));
    hung.push(names);
    await never;
  }, { concurrency });
  await soon(() => hung.length > 0);
  return { ...node, takes, hung };
}

test("a job is not blamed for a hanging batch that has half of the handlers", limit, async (t) => {
  const { takes, of, acked } = await hangingBatch(t, 2);
  takes.push(taken(job("good2", { job: "good" })));
  await soon(() => acked().length > 0 || of("nack").length > 0);
  assert.deepEqual(acked(), ["good2"]);
});

test("the jobs of a hanging batch are retried alone, and only the bad one fails", limit, async (t) => {
  const { takes, hung, of, acked } = await hangingBatch(t, 3);
  takes.push(taken(job("good2", { job: "good" }), job("bad2", { job: "bad", visibility_ms: 900 })));
  await soon(() => hung.length > 1);
  assert.deepEqual(hung, [["good", "bad"], ["bad"]]);
  takes.push(taken(job("bad3", { job: "bad" })));
  await soon(() => acked().length > 0 && of("nack").length > 0);
  assert.deepEqual([acked(), of("nack")[0].receipts], [["good2"], ["bad3"]]);
  assert.match(of("nack")[0].reason, /still hang in 2 of this worker's 3 handlers/);
});

test("an attempt counts if it runs too long while it waits for an earlier handler", limit, async (t) => {
  const takes = [taken(job("a")), taken(job("a2", { job: "a", visibility_ms: 900 }))];
  const { queue, of } = await broker(t, takes, (call) => call.action === "extend" && problem(409, "ran_too_long"));
  void queue.subscribe("q", () => never, { concurrency: 2 });
  await soon(() => of("nack").length > 0);
  assert.deepEqual([of("nack")[0].receipts, of("nack")[0].reason], [["a2"], "ran_too_long"]);
});

test("each take has its own id, and a lost one is abandoned, also during a shutdown", limit, async (t) => {
  const refusals = [problem(503, "unavailable")];
  const { queue, of } = await broker(t, [taken(), { status: 502 }], (call) => {
    if (call.action !== "abandon") return undefined;
    void queue.close();
    return refusals.shift();
  });
  await queue.subscribe("q", () => {});
  const ids = of("take").map((call) => call.headers["fanfold-take-id"]);
  assert.equal(new Set(ids).size, ids.length);
  assert.deepEqual(of("abandon").map((call) => call.take), [ids[1], ids[1]]);
});

test("a shutdown abandons a take that stays open", limit, async (t) => {
  const { queue, of } = await broker(t, [], async (call) => {
    if (call.action !== "take") return;
    void queue.close();
    await soon(() => of("abandon").length > 0);
  });
  await queue.subscribe("q", () => {});
  assert.deepEqual(of("abandon").map((call) => call.take), [of("take")[0].headers["fanfold-take-id"]]);
});

test("a worker goes on if Fanfold 0.5 refuses to abandon a take", limit, async (t) => {
  const { queue, of, acked } = await broker(t, [{ status: 502 }, takenAt05(job("a"))], (call) => call.action === "abandon" && problem(404, "not_found"));
  void queue.subscribe("q", () => {});
  await soon(() => acked().length > 0);
  await queue.close();
  assert.equal(of("abandon").length, 1);
});

test("a worker sends its name, and a job has its attempt", limit, async (t) => {
  const { queue, of, acked } = await broker(t, [taken(job("a", { deliveries: 5, attempt: 2 })), takenAt05(job("b", { deliveries: 3 }))]);
  const attempts = [];
  void queue.subscribe("q", (delivery) => void attempts.push(delivery.attempt));
  await soon(() => acked().length === 2);
  const { headers } = of("take")[0];
  assert.deepEqual(attempts, [2, 3]);
  assert.equal(decodeURIComponent(headers["fanfold-worker"]), `attempts.test.js on ${hostname()}`);
  assert.equal(headers["fanfold-isolation"], "true");
});

class PaperError extends Error {}

test("a nack has the error's type, its message and the program's frames", limit, async (t) => {
  const { error, reason } = await verdictFor(t, taken(job("a")), function print() {
    throw new PaperError("out of paper");
  });
  assert.deepEqual([error.type, error.message, reason], ["PaperError", "out of paper", "out of paper"]);
  assert.match(error.stack, /^at print \(.*attempts.test.js/);
  assert.doesNotMatch(error.stack, /dist/);
});

test("a long error keeps both ends of its message, and its first frames", limit, async (t) => {
  const long = new Reject(`first ${"é".repeat(100_000)} last`);
  long.stack = Array.from({ length: 1000 }, (_, i) => `\n    at frame${i} (file.js:1:1)`).join("");
  const { action, error } = await verdictFor(t, taken(job("a")), () => raise(long));
  assert.equal(action, "reject");
  assert.match(error.message, /^first é+ \[…\] é+ last$/);
  assert.match(error.stack, /^at frame0 .*:1\)\n\[…\]$/s);
  assert.ok(Buffer.byteLength(error.message) <= 600 && Buffer.byteLength(error.stack) <= 1500);
});

test("a job is looked up with its history", limit, async (t) => {
  const attempts = [{ started: 1000, duration_ms: 20, worker: "w", outcome: "failed", counted: true, error: { message: "no" } }];
  const responses = [{ job: "q:0:0", state: "dead", deliveries: 1, last_failure: "no", history: { attempts, omitted: 2 } }, { state: "finished" }];
  const { queue, calls } = await fake(t, () => responses.shift());
  const error = { type: "", message: "no", stack: "" };
  const attempt = { started: new Date(1000), duration: 20, worker: "w", outcome: "failed", counted: true, error, trimmed: false, redriven: false };
  const want = { name: "q:0:0", state: "dead", deliveries: 1, lastFailure: "no", history: { attempts: [attempt], omitted: 2 } };
  assert.deepEqual(await queue.job("q:0:0", { group: "g" }), want);
  assert.deepEqual(calls[0], { action: "q%3A0%3A0", group: "g" });
  assert.deepEqual((await queue.job("q:0:1")).history, { attempts: [], omitted: 0 });
});

test("publish and publishBatch report duplicates", limit, async (t) => {
  const { queue } = await fake(t, (call) => ({ results: call.messages.map(({ value }) => ({ job: "q:0:0", duplicate: value === "old" || undefined })) }));
  assert.equal((await queue.publish("q", "old", { id: "a" })).duplicate, true);
  const results = await queue.publishBatch("q", [{ data: "new", id: "b" }, { data: "old", id: "a" }]);
  assert.deepEqual(results.map((result) => result.duplicate), [false, true]);
});

test("makeJob has all fields of a job", () => {
  const made = makeJob("x", { attempt: 3, shutdown: AbortSignal.abort() });
  assert.deepEqual([made.data, made.attempt, made.deliveries, made.shutdown.aborted, made.signal.aborted], ["x", 3, 3, true, false]);
});

test("a marked job starts beside a handler that hangs, and is not reported as alone", limit, async (t) => {
  const takes = [taken(job("hangs"))];
  const { queue, of, acked } = await broker(t, takes);
  void queue.subscribe("q", async (delivery) => {
    if (delivery.name !== "hangs") return;
    takes.push(taken(marked("a", { isolation_wait_ms: 50 })), taken(job("later")));
    await soon(() => acked().includes("later"));
  }, { concurrency: 2 });
  await soon(() => acked().includes("hangs") && of("extend").length > 0);
  const { receipts, started, alone } = of("extend")[0];
  assert.deepEqual([acked(), receipts, started, alone], [["a", "later", "hangs"], ["a"], true, undefined]);
});

for (const method of ["subscribe", "subscribeBatch"]) {
  test(`errors of ${method} just before a shutdown hold no handler, and are interruptions with their text`, limit, async (t) => {
    t.mock.method(performance, "now", () => 0); // the wait for a shutdown never ends
    const { queue, of } = await broker(t, [taken(job("a")), taken(job("b")), taken(job("c"))]);
    void queue[method]("q", function print() {
      throw new PaperError("the pool is broken");
    });
    await soon(() => of("take").length > 3);
    assert.deepEqual(of("nack"), []);
    await queue.close();
    assert.deepEqual(of("nack").filter((call) => call.interrupted).flatMap((call) => call.receipts).toSorted(), ["a", "b", "c"]);
    const { error } = of("nack")[0];
    assert.deepEqual([error.type, error.message], ["PaperError", "the pool is broken"]);
    assert.match(error.stack, /^at print/);
  });
}

test("an error that no shutdown follows is a failure", limit, async (t) => {
  assert.deepEqual(summary(await verdictFor(t, taken(job("a")), () => raise(new PaperError()))), { action: "nack" });
});

test("a chosen verdict does not wait for a shutdown", limit, async (t) => {
  t.mock.method(performance, "now", () => 0);
  for (const [choice, action] of [[new Reject(), "reject"], [new Snooze(1), "snooze"], [new RetryAfter(1), "nack"]]) {
    assert.deepEqual(summary(await verdictFor(t, taken(job("a")), () => raise(choice))), { action });
  }
});

test("an error after the grace period keeps its text", limit, async (t) => {
  const verdict = await verdictFor(t, taken(job("a")), (delivery, queue) => outlastGrace(delivery, queue).then(() => raise(new Error("half done"))));
  assert.deepEqual([verdict.interrupted, verdict.error.message], [true, "half done"]);
});

test("a handler that ends the worker by a mistake fails its job", limit, async (t) => {
  const { queue, of } = await broker(t, [taken(job("a"))]);
  await assert.rejects(queue.subscribe("q", () => Reject), TypeError);
  assert.deepEqual(summary(of("nack")[0]), { action: "nack" });
});

test("an error that cannot be read fails its job, and not the process", limit, async (t) => {
  const error = Object.defineProperty(new Error(), "message", { get: () => assert.fail("there is no response") });
  const verdict = await verdictFor(t, taken(job("a")), () => Promise.reject(error));
  assert.equal(verdict.action, "nack");
});
