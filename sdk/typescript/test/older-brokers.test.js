// The text of a refusal matters only if the response has no version.
import assert from "node:assert/strict";
import { test } from "node:test";
import { Tasks } from "../dist/index.js";
import { fake, limit, ok, problem } from "./fake.js";

const current = { brokerVersion: "0.8.0" };
const unknown = (field, version) => problem(400, "invalid", { detail: `json: unknown field "${field}"`, ...version });
const enqueue = (queue) => new Tasks(queue).define("send", { queue: "q" }).enqueue({});

for (const field of ["max_running_time", "keep_results"]) {
  test(`each refusal of ${field} is judged by its own version`, limit, async (t) => {
    const responses = [unknown(field), unknown(field, current), unknown(field)]; // an upgrade, and then a rollback
    const { queue } = await fake(t, () => responses.shift());
    await assert.rejects(queue.declare("q", {}), { code: "broker_too_old" });
    await assert.rejects(queue.declare("q", {}), { code: "invalid" });
    await assert.rejects(queue.declare("q", {}), { code: "broker_too_old" });
  });
}

test("the results of a batch are judged by the version", limit, async (t) => {
  const results = [{ error: problem(400, "invalid", { detail: "this needs feature level 11, and the cluster has 10" }) }];
  const responses = [{ results }, { results, ...current }];
  const { queue } = await fake(t, () => responses.shift());
  await assert.rejects(queue.publish("q", 1), { code: "broker_too_old" });
  await assert.rejects(queue.publish("q", 1), { code: "invalid" });
});

test("retryFor needs an upgrade only without a version", limit, async (t) => {
  const responses = [unknown("retry_for"), unknown("retry_for", current)];
  const { queue } = await fake(t, () => responses.shift());
  await assert.rejects(queue.declare("q", { retryFor: 60_000 }), /needs Fanfold 0.7/);
  await assert.rejects(queue.declare("q", { retryFor: 60_000 }), /unknown field/);
});

test("no condition is dropped for a broker with a version", limit, async (t) => {
  const refusing = async (field) => (await fake(t, (call) => (field in call ? unknown(field, current) : ok))).queue;
  await assert.rejects((await refusing("if_deleted")).declare("q", { ifDeleted: "refuse" }), /ifDeleted/);
  await assert.rejects(enqueue(await refusing("if_exists")), /if_exists/);
});

test("a deleted queue is recognised by its field", limit, async (t) => {
  const { queue } = await fake(t, () => problem(409, "conflict", { detail: "other words", was_deleted: true }));
  await assert.rejects(enqueue(queue), /fanfold queue create q/);
});
