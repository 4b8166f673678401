// The id under which the brokers count a process as one worker.
import assert from "node:assert/strict";
import { hostname } from "node:os";
import { test } from "node:test";
import { broker, job, limit, soon, taken } from "./fake.js";

/** Fails one job with a new client, and returns the id that its take and its nack have sent. */
async function sentId(t) {
  const { queue, of } = await broker(t, [taken(job("a"))]);
  void queue.subscribe("q", () => Promise.reject(new Error("no paper")));
  await soon(() => of("nack").length > 0);
  const { headers } = of("take")[0];
  assert.equal(headers["fanfold-worker-host"], hostname());
  assert.equal(of("nack")[0].headers["fanfold-worker-id"], headers["fanfold-worker-id"]);
  return headers["fanfold-worker-id"];
}

test("all clients of a process send the same id", limit, async (t) => {
  const id = await sentId(t);
  assert.ok(id.startsWith(`${hostname()}-${process.pid}-`));
  assert.equal(await sentId(t), id);
});

test("FANFOLD_WORKER_ID replaces the id", limit, async (t) => {
  process.env.FANFOLD_WORKER_ID = "pöd 1";
  t.after(() => delete process.env.FANFOLD_WORKER_ID);
  assert.equal(await sentId(t), "p%C3%B6d%201");
});
