// Fake nodes for the tests.
import { once } from "node:events";
import { createServer } from "node:http";
import { text as read } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { Fanfold } from "../dist/index.js";
import { until } from "../dist/timers.js";

export const limit = { timeout: 60_000 };
export const never = new Promise(() => {});
export const ok = { results: [{ job: "q:0:0" }] };
export const problem = (status, code, more) => ({ status, code, detail: code, ...more });
export const jobs = (visibility_ms, ...receipts) => ({
  messages: receipts.map((receipt) => ({ job: receipt, receipt, key: null, value: "1", visibility_ms })),
});

/** Starts a fake node for each function, and returns a client, its warnings, and the calls that the nodes get. */
export async function fake(t, ...nodes) {
  const calls = [];
  const urls = [];
  const servers = [];
  for (const answer of nodes) {
    const server = createServer(async (request, response) => {
      if (request.url === "/healthz") return response.end();
      const url = new URL(request.url, "http://localhost");
      const call = { action: url.pathname.split("/").pop(), ...Object.fromEntries(url.searchParams), ...JSON.parse((await read(request)) || "{}") };
      Object.defineProperty(call, "headers", { value: request.headers }); // comparisons of calls ignore it
      const body = await answer(call, calls.push(call));
      if (body.brokerVersion) response.setHeader("Fanfold-Version", body.brokerVersion); // as from Fanfold 0.8 on
      if (body.level) response.setHeader("Fanfold-Feature-Level", body.level);
      return response.writeHead(body.status ?? 200).end(JSON.stringify(body));
    });
    await once(server.listen(0, "127.0.0.1"), "listening");
    servers.push(server);
    urls.push(`http://127.0.0.1:${server.address().port}`);
  }
  const warnings = [];
  const queue = new Fanfold({ urls, logger: { warn: (text) => warnings.push(text) } });
  t.after(async () => {
    await queue.close({ grace: 0 });
    for (const server of servers) server.close().closeAllConnections();
  });
  return { calls, urls, queue, warnings };
}

/** A node that gives these answers to the first takes, and then says that the queue is deleted. */
export function taking(...answers) {
  return (call) => (call.action === "take" ? (answers.shift() ?? problem(404, "not_found")) : ok);
}

export const receiptsOf = (calls, action) => [...new Set(calls.filter((call) => call.action === action).flatMap((call) => call.receipts))];
export const soon = (condition) => until(condition, limit.timeout);

export const job = (receipt, fields) => ({ job: receipt, receipt, key: null, value: "1", deliveries: 1, visibility_ms: 90_000, ...fields });
export const marked = (receipt, fields) => job(receipt, { run_alone: true, isolation_wait_ms: 90_000, ...fields });
/** The responses to a take at this release, and at Fanfold 0.5. */
export const taken = (...messages) => ({ outcomes: true, messages });
export const takenAt05 = (...messages) => ({ messages });

/**
 * Starts a fake node. It responds to takes with the entries of `takes`, to which a test can add, and otherwise
 * with no jobs. Other requests succeed, unless `respond` returns a response.
 */
export async function broker(t, takes, respond = () => {}) {
  const node = await fake(t, async (call) => {
    const special = await respond(call);
    if (special) return special;
    if (call.action === "abandon") return {};
    if (call.action !== "take") return { results: call.receipts.map(() => ({})) };
    if (takes.length === 0) await sleep(10); // in place of a long poll
    return { acks: call.ack?.map(() => ({})), ...(takes.shift() ?? taken()) };
  });
  const of = (action) => node.calls.filter((call) => call.action === action);
  const acked = () => node.calls.flatMap((call) => call.ack ?? (call.action === "ack" ? call.receipts : []));
  const givenBack = () => of("nack").filter((call) => call.not_started).flatMap((call) => call.receipts);
  const withdrawn = () => of("extend").filter((call) => call.not_alone).flatMap((call) => call.receipts);
  return { ...node, of, acked, givenBack, withdrawn };
}
