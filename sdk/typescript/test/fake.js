// Fake nodes for the tests.
import { once } from "node:events";
import { createServer } from "node:http";
import { text as read } from "node:stream/consumers";
import { Fanfold } from "../dist/index.js";
import { until } from "../dist/timers.js";

export const limit = { timeout: 60_000 };
export const never = new Promise(() => {});
export const ok = { results: [{ job: "q:0:0" }] };
export const problem = (status, code, more) => ({ status, code, detail: code, ...more });
export const jobs = (visibility_ms, ...receipts) => ({
  messages: receipts.map((receipt) => ({ job: receipt, receipt, key: null, value: "1", visibility_ms })),
});

/** Starts a fake node for each function, and returns a client and the calls that they get. */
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
      return response.writeHead(body.status ?? 200).end(JSON.stringify(body));
    });
    await once(server.listen(0, "127.0.0.1"), "listening");
    servers.push(server);
    urls.push(`http://127.0.0.1:${server.address().port}`);
  }
  const queue = new Fanfold({ urls, logger: { warn() {} } });
  t.after(async () => {
    await queue.close({ grace: 0 });
    for (const server of servers) server.close().closeAllConnections();
  });
  return { calls, urls, queue };
}

/** A node that gives these answers to the first takes, and then says that the queue is deleted. */
export function taking(...answers) {
  return (call) => (call.action === "take" ? (answers.shift() ?? problem(404, "not_found")) : ok);
}

export const receiptsOf = (calls, action) => [...new Set(calls.filter((call) => call.action === action).flatMap((call) => call.receipts))];
export const soon = (condition) => until(condition, limit.timeout);
