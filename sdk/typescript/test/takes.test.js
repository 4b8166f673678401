// How long takes wait, and what jobs share.
import assert from "node:assert/strict";
import { test } from "node:test";
import { headersOf } from "../dist/headers.js";
import { ACK } from "../dist/job.js";
import { Leases } from "../dist/leases.js";
import { Takes } from "../dist/takes.js";
import { Transport } from "../dist/transport.js";
import { queuePath } from "../dist/wire.js";
import { broker, job, limit, soon } from "./fake.js";

const path = (action) => queuePath("q", undefined, action);

for (const [held, wait] of [[["a"], "20ms"], [["a", "running"], "0ms"]]) {
  test(`a take with the ack of one of ${held.length} jobs waits ${wait}`, limit, async (t) => {
    const { urls, of } = await broker(t, []);
    const transport = new Transport({ urls, logger: { warn() {} } });
    const leases = new Leases(transport, "q", path);
    const takes = new Takes(transport, "q", path, leases, async () => {});
    t.after(() => [takes, leases, transport].forEach((part) => part.close()));
    const [finished] = held.map((name) => leases.add(job(name), Infinity, true)); // they stay fresh on a slow machine
    leases.answer(finished, ACK);
    await takes.take(1, false);
    await soon(() => of("take").length > 0);
    assert.deepEqual(of("take").map((call) => [call.ack, call.wait]), [[["a"], wait]]);
  });
}

test("a content type that one job sets does not reach another job", () => {
  const received = new Map([["content-type", "application/json"]]);
  const changed = headersOf(received, []);
  const other = headersOf(received, []);
  changed["content-type"] = "text/plain";
  assert.deepEqual({ ...changed }, { "content-type": "text/plain" });
  assert.deepEqual({ ...other }, {});
  assert.equal(other["content-type"], "application/json");
});
