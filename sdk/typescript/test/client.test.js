// Answers and timings that real nodes do not give on demand. The scenarios with real nodes are in interop.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { text as read } from "node:stream/consumers";
import { test } from "node:test";
import { Fanfold } from "../dist/index.js";

const limit = { timeout: 60_000 };
const never = new Promise(() => {});
const ok = { results: [{ job: "q:0:0" }] };
const problem = (status, code, more) => ({ status, code, detail: code, ...more });
const jobs = (visibility_ms, ...receipts) => ({
  messages: receipts.map((receipt) => ({ job: receipt, receipt, key: null, value: "1", visibility_ms })),
});

/** Starts a fake node for each function, and returns a client and the calls that they get. */
async function fake(t, ...nodes) {
  const calls = [];
  const urls = [];
  for (const answer of nodes) {
    const server = createServer(async (request, response) => {
      if (request.url === "/healthz") return response.end();
      const url = new URL(request.url, "http://localhost");
      const call = { action: url.pathname.split("/").pop(), ...Object.fromEntries(url.searchParams), ...JSON.parse((await read(request)) || "{}") };
      const body = await answer(call, calls.push(call));
      return response.writeHead(body.status ?? 200).end(JSON.stringify(body));
    });
    await once(server.listen(0, "127.0.0.1"), "listening");
    t.after(() => server.close().closeAllConnections());
    urls.push(`http://127.0.0.1:${server.address().port}`);
  }
  return { calls, queue: new Fanfold({ urls, logger: { warn() {} } }) };
}

test("a publish that is surely not stored goes to the next node", limit, async (t) => {
  const { queue, calls } = await fake(t, () => problem(503, "unavailable", { not_stored: true }), () => ok);
  await queue.publish("q", 1);
  assert.deepEqual(calls.map((call) => call.repeat), [undefined, undefined]);
});

test("an uncertain publish is repeated only with an id, and stays uncertain if that is refused", limit, async (t) => {
  const { queue, calls } = await fake(t, (call) => (call.repeat ? problem(400, "invalid") : problem(503, "unavailable")));
  await assert.rejects(queue.publish("q", 1), { code: "uncertain" });
  await assert.rejects(queue.publish("q", 1, { id: "a" }), { code: "uncertain" });
  assert.deepEqual(calls.map((call) => "repeat" in call), [false, false, true]);
});

test("publishes share a request, and a bad one fails alone", limit, async (t) => {
  const { queue, calls } = await fake(t, (call) => (call.messages.some((m) => m.value === "bad") ? problem(400, "invalid") : ok));
  const results = await Promise.allSettled(["a", "bad", "c"].map((text) => queue.publish("q", text)));
  assert.equal(calls[0].messages.length, 3);
  assert.deepEqual(results.map((result) => result.reason?.code), [undefined, "invalid", undefined]);
});

test("jobs that arrive during a shutdown go back unstarted", limit, async (t) => {
  const { queue, calls } = await fake(t, (call) => {
    void queue.close();
    return call.action === "take" ? jobs(90_000, "a") : ok;
  });
  await queue.subscribe("q", () => {});
  assert.deepEqual(calls[1], { action: "nack", group: "q", receipts: ["a"], not_started: true });
});

test("acks go with the next take, and alone if that fails", limit, async (t) => {
  const { queue, calls } = await fake(t, (call, n) => {
    if (n === 1) return jobs(90_000, "a");
    return call.action === "take" ? problem(404, "not_found") : ok;
  });
  await assert.rejects(queue.subscribe("q", () => {}, { concurrency: 3 }), { code: "not_found" });
  assert.deepEqual(calls[1], { action: "take", group: "q", max: "3", wait: "0ms", ack: ["a"] });
  assert.ok(calls.some((call) => call.action === "ack"));
});

test("an extension passes a node that hangs, and a stopped job is not acked", limit, async (t) => {
  const { queue, calls } = await fake(
    t,
    (call) => ({ take: jobs(3000, "a"), extend: never })[call.action] ?? ok,
    () => problem(409, "cancelled"),
  );
  await queue.subscribe("q", async (job) => {
    void queue.close();
    await once(job.signal, "abort");
  });
  assert.equal(calls.find((call) => call.action === "nack").reason, "cancelled");
});

test("a job whose time-out has passed on the way is not started", limit, async (t) => {
  const { queue, calls } = await fake(t, (call, n) => (n === 1 ? jobs(0.001, "a") : problem(409, "lease_ended")));
  await assert.rejects(queue.subscribe("q", () => {}));
  assert.ok(calls.some((call) => call.not_started));
});

test("jobs behind a handler that blocks the event loop go back", limit, async (t) => {
  const { queue, calls } = await fake(t, (call, n) => (n === 1 ? jobs(90_000, "a", "b") : problem(404, "not_found")));
  const cell = new Int32Array(new SharedArrayBuffer(4));
  await assert.rejects(queue.subscribe("q", () => Atomics.wait(cell, 0, 0, 300), { concurrency: 2 }));
  assert.deepEqual(calls.find((call) => call.not_started).receipts, ["b"]);
});
