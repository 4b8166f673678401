// Results and waits against fake nodes.
import assert from "node:assert/strict";
import { getEventListeners } from "node:events";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Tasks } from "../dist/index.js";
import { recordTasks } from "../dist/testing.js";
import { broker, fake, job, limit, never, ok, problem, soon, taken } from "./fake.js";

const open = { job: "q:0:0", state: "locked", deliveries: 1 };
const succeeded = (result) => ({ ...open, state: "finished", ending: "succeeded", result: { finished_at: 1, ...result } });
const keeping = (...messages) => ({ ...taken(...messages), keep_results: true });
const resultsOf = (calls) => Object.fromEntries(calls.flatMap((call) => call.results?.map((result, i) => [(call.ack ?? call.receipts)[i], result]) ?? []));
const handleAt = (queue) => new Tasks(queue).define("due", { queue: "q" }).fromRef("q:0:0:abc");
const nested = (depth) => JSON.parse("[".repeat(depth) + "]".repeat(depth));

test("bad values fail no job, and large ones are split", limit, async (t) => {
  const cycle = [];
  cycle.push(cycle);
  const bad = [NaN, cycle, 1n, new Map(), "\\\ud800", nested(101), nested(100_000), "é".repeat(131_072), { toJSON: assert.fail }];
  const good = ['\\"['.repeat(200), "\\ud800😀", nested(100), 0, null, ...Array(8).fill("é".repeat(131_071))];
  const values = [...bad, ...good];
  const { queue, calls } = await broker(t, [keeping(...values.map((_, n) => job(`${n}`)))]);
  void queue.subscribeBatch("q", (jobs) => jobs.forEach(({ name, setResult }) => setResult(values[name])));
  await soon(() => Object.keys(resultsOf(calls)).length === values.length);
  const results = Object.values(resultsOf(calls));
  for (const result of results.slice(0, bad.length)) assert.deepEqual(Object.keys(result), ["duration_ms", "value_error"]);
  assert.deepEqual(results.slice(bad.length).map(({ value }) => value), good);
  assert.ok(calls.every(({ headers }) => headers["content-length"] < 2 ** 20));
});

test("without the setting nothing is sent, and one warning is logged", limit, async (t) => {
  const { queue, calls, acked, warnings } = await broker(t, [taken(job("a")), taken(job("b"))]);
  void queue.subscribe("q", (one) => one.setResult(1n));
  await soon(() => acked().includes("b"));
  assert.equal(warnings.filter((text) => text.includes("result")).length, 1);
  assert.deepEqual(resultsOf(calls), {});
  assert.ok(calls.every(({ headers }) => headers["fanfold-results"] === "explicit"));
});

test("a proxy that refuses one value repeats no job", limit, async (t) => {
  const { queue, calls, of } = await broker(t, [keeping(job("big"), job("small"))], (call) => call.results?.[0].value === "big" && { status: 413 });
  void queue.subscribeBatch("q", (jobs) => jobs.forEach((one) => one.setResult(one.name)));
  await soon(() => of("ack").some(({ receipts }) => receipts[0] === "small"));
  assert.match(resultsOf(calls).big.value_error, /proxy/);
  assert.equal(resultsOf(calls).small.value, "small");
});

test("a repeated ack has the result", limit, async (t) => {
  const takes = [keeping(job("first", { job: "a" }))];
  const { queue, calls, acked, givenBack, warnings } = await broker(t, takes, (call) => (call.ack ?? call.receipts)?.includes("first") && problem(409, "lease_ended"));
  void queue.subscribe("q", (one) => one.setResult(7));
  await soon(() => warnings.some((text) => text.includes("is refused")));
  calls.length = 0;
  takes.push(keeping(job("second", { job: "a" })));
  await soon(() => givenBack().length > 0 && acked().length > 0);
  assert.equal(resultsOf(calls).first.value, 7);
});

test("each ending has its error", limit, async (t) => {
  const cases = [
    [{ ...open, ending: "dead", last_failure: "no paper" }, /^JobDead.*no paper/],
    [{ ...open, ending: "no_result", notes: ["expired"] }, /^NoResult.*expired/],
    [succeeded({ value_error: "too large" }), /^ValueNotStored.*too large/],
    [{ ...open, state: "finished" }, /^WaitTimeout.*finished/],
    [problem(503, "unavailable"), /^WaitTimeout.*unavailable/],
    [never, /^WaitTimeout.*not responded/],
    [succeeded({ task: "other" }), /not a job of task/],
    [problem(400, "invalid", { detail: 'there is no parameter "wait" here' }), /Fanfold 0.7/],
  ];
  await Promise.all(cases.map(async ([response, expected]) => {
    const { queue } = await fake(t, () => response);
    await assert.rejects(handleAt(queue).result({ timeout: 0 }), expected);
  }));
});

test("a wait moves on until the job has ended, and publishes stay at their node", limit, async (t) => {
  const early = [open];
  const stored = { results: [{ job: "q:0:0", identity: "abc" }] };
  const first = (call) => (call.messages ? stored : problem(429, "throttled"));
  const { queue, calls } = await fake(t, first, () => problem(503, "unavailable"), () => early.shift() ?? succeeded({ value: 7 }));
  assert.equal(await handleAt(queue).result(), 7);
  assert.equal(calls.at(-1).identity, "abc");
  assert.equal((await queue.publish("q", 1)).ref, "q:0:0:abc");
});

test("waits are bounded, and end with an abort or a close", limit, async (t) => {
  const { queue, calls } = await fake(t, (call) => (call.messages ? ok : call.jobs ? { jobs: [] } : call.wait === "0ms" ? open : never));
  const longPolls = () => calls.filter(({ wait }) => wait && wait !== "0ms").length;
  const stop = new AbortController();
  const waits = Array.from({ length: 300 }, () => assert.rejects(queue.wait("q:0:0", { signal: stop.signal }), { name: "AbortError" }));
  await soon(() => calls.length >= 300 && longPolls() >= 100);
  await queue.publish("q", 1);
  assert.equal(longPolls(), 100);
  stop.abort();
  await Promise.all(waits);
  assert.deepEqual(getEventListeners(stop.signal, "abort"), []);
  const last = assert.rejects(queue.wait("q:0:0"), { code: "closed" });
  await soon(() => longPolls() > 100);
  await queue.close();
  await last;
});

/** Starts 110 waits, of which ten get no long poll. Their jobs end after three checks or 60 lookups. */
async function manyWaits(t, check) {
  let checks = 0;
  let lookups = 0;
  const { queue } = await fake(t, (call) => {
    if (call.action === "ended") return check(++checks >= 3 ? call.jobs : []);
    if (call.wait !== "0ms") return never;
    return { ...(++lookups > 60 || checks >= 3 ? succeeded() : open), job: decodeURIComponent(call.action) };
  });
  const waits = Array.from({ length: 110 }, (_, n) => queue.wait(`q:0:${n}`));
  for (const longPoll of waits.slice(0, 100)) longPoll.catch(() => {}); // closing the client ends it
  await Promise.all(waits.slice(100));
  return { checks, lookups };
}

test("waits without a connection share their checks", limit, async (t) => {
  assert.ok((await manyWaits(t, (jobs) => ({ jobs }))).lookups <= 20);
});

test("waits look their jobs up if the broker cannot check many", limit, async (t) => {
  const { checks, lookups } = await manyWaits(t, () => problem(404, "not_found"));
  assert.ok(checks === 1 && lookups > 60);
});

test("handles that cannot wait say why", limit, async (t) => {
  const tasks = new Tasks((await fake(t, () => open)).queue);
  const task = tasks.define("due", { queue: "q" });
  await recordTasks(tasks, async () => assert.rejects((await task.enqueue({})).result(), /recorded task/));
  await assert.rejects(task.fromRef("q:0:0").result(30), /timeout: 30_000/);
  assert.throws(() => task.fromRef("secrets:0:0:abc"), { code: "not_found" });
});

test("a firewall that refuses one value blocks no ack", limit, async (t) => {
  const { queue, calls, of } = await broker(t, [keeping(job("script"), job("good"))], (call) => call.results?.[0].value === "script" && { status: 403 });
  void queue.subscribeBatch("q", (jobs) => jobs.forEach((one) => one.setResult(one.name)));
  await soon(() => of("ack").some(({ receipts }) => receipts[0] === "good"));
  assert.match(resultsOf(calls).script.value_error, /403/);
  assert.equal(resultsOf(calls).good.value, "good");
});

test("a proxy that refuses everything costs no value", limit, async (t) => {
  const takes = [keeping(job("a"))];
  const { queue, calls, of } = await broker(t, takes, () => takes.length === 0 && of("ack").length < 7 && { status: 404 });
  void queue.subscribe("q", (one) => one.setResult(7));
  await soon(() => of("ack").length >= 7);
  assert.equal(resultsOf(calls).a.value, 7);
});

test("a lookup is repeated at a single address", limit, async (t) => {
  const { queue } = await fake(t, (_, count) => (count === 1 ? { status: 502 } : succeeded({ value: 7 })));
  assert.equal(await handleAt(queue).result({ timeout: 0 }), 7);
});

test("lookups beyond the limit of requests all get their turn", limit, async (t) => {
  const { queue } = await fake(t, () => sleep(800, succeeded())); // a slow node, which needs over five seconds for all of them
  const jobs = await Promise.all(Array.from({ length: 1000 }, () => queue.wait("q:0:0", { timeout: 0 })));
  assert.ok(jobs.every(({ ending }) => ending === "succeeded"));
});

test("a handler that waits for its own queue gets one warning", limit, async (t) => {
  const { queue, acked, warnings } = await broker(t, [taken(job("a"))], (call) => call.identity && succeeded());
  void queue.subscribe("q", () => Promise.all(["other", "q", "q"].map((topic) => queue.wait(`${topic}:0:0:abc`))));
  await soon(() => acked().length > 0);
  assert.deepEqual(warnings.join().match(/handler of \w+ waits/g), ["handler of q waits"]);
});

test("a ref is checked before a job is changed", limit, async (t) => {
  const { queue, calls } = await fake(t, (call) => (call.identity === "old" ? problem(404, "not_found") : open));
  await assert.rejects(queue.retry("q:0:0:old"), { code: "not_found" });
  await queue.cancel("q:0:0:abc");
  assert.deepEqual(calls.filter(({ identity }) => !identity), [{ action: "cancel" }]);
});

test("a published job is compared without its ref", limit, async (t) => {
  const { queue } = await fake(t, () => ({ results: [{ job: "q:0:0", identity: "abc" }] }));
  assert.deepEqual(await queue.publish("q", 1), { name: "q:0:0", duplicate: false });
});
