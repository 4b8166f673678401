import http from "node:http";
import https from "node:https";
import { setTimeout as sleep } from "node:timers/promises";
import type { SecureContextOptions, TLSSocket } from "node:tls";
import { FanfoldError, MAX_TIMER_MS, checkInteger, refuseUnknown, textOf } from "./errors.js";
import { errorOf } from "./wire.js";

export interface Connection {
  /** The HTTP ports of some nodes. The default is http://localhost:9094. */
  urls?: string[];
  user?: string;
  password?: string;
  /** A bearer token. A function is called for each request, so it should cache its token. */
  token?: string | (() => string | Promise<string>);
  /** For https: `ca`, and `cert` with `key` to log in by certificate. */
  tls?: SecureContextOptions & { servername?: string };
  /** How many milliseconds a call keeps trying. The default is 30,000. Workers never give up. */
  timeout?: number;
  /** Gets failed jobs and outages. The default is the console. */
  logger?: { warn(message: string): void };
}

interface Attempt {
  body?: string;
  /** How long the broker is asked to hold the request. */
  waitMs?: number;
  timeoutMs?: number;
  /** Asks the node that comes so many places after the current one. If that succeeds, it becomes the current one. */
  skip?: number;
}

/** A node that cannot serve a request says so within 15 seconds. */
const ATTEMPT_MS = 20_000;
/** After this time without an answer a node is probed, and the probe gets the same time. */
const SILENCE_MS = 1000;
/** Shorter than the idle time of brokers and usual proxies, which would close a connection under a publish. */
const IDLE_MS = 30_000;
const REPEAT_WARNING_MS = 10_000;

/** Waits before the next attempt. */
export function backoff(failures: number): Promise<void> {
  return sleep(Math.min(25 * 2 ** failures, 1000) * (1 - Math.random() / 4));
}

/** One address, with its connections. */
class Endpoint {
  readonly url: URL;
  readonly agent: http.Agent;
  readonly open = new Set<http.ClientRequest>();
  answers = 0;
  suspected = false;

  constructor(url: string, tls: Connection["tls"]) {
    if (!/^https?:\/\/[^@?#]+$/.test(url)) {
      throw new TypeError("each of urls must look like http://localhost:9094, and have no login");
    }
    this.url = new URL(url);
    const secure = this.url.protocol === "https:";
    if (tls && !secure) throw new TypeError(`tls is set, so ${url} must begin with https`);
    this.agent = new (secure ? https : http).Agent({ ...tls, keepAlive: true, timeout: IDLE_MS });
  }

  exchange(method: string, path: string, headers: http.OutgoingHttpHeaders, attempt: Attempt) {
    return new Promise<{ status: number; text: string }>((resolve, reject) => {
      const secure = this.url.protocol === "https:";
      const options = { method, headers, agent: this.agent, path: this.url.pathname.replace(/\/$/, "") + path };
      const request = (secure ? https : http).request(this.url, options);
      const timer = setTimeout(() => request.destroy(new Error("no answer in time")), attempt.timeoutMs ?? ATTEMPT_MS);
      let connected = request.reusedSocket;
      const fail = (cause: NodeJS.ErrnoException) => {
        let code = connected ? "uncertain" : "unavailable";
        const untrusted = (request.socket as TLSSocket | null)?.authorizationError;
        const noHandshake = !connected && /^(EPROTO|ERR_SSL)/.test(cause.code ?? "");
        if (untrusted || noHandshake || /ALERT.*(CERTIFICATE|_CA)/.test(cause.code ?? "")) code = "tls";
        reject(new FanfoldError(code, `${this.url.origin}: ${textOf(cause)}`, { cause }));
      };
      this.open.add(request);
      request.on("socket", (socket) => {
        if (!connected) socket.once(secure ? "secureConnect" : "connect", () => (connected = true));
      });
      request.on("response", (response) => {
        const parts: Buffer[] = [];
        this.answers++;
        response.on("data", (part: Buffer) => parts.push(part));
        response.on("error", fail);
        response.on("end", () => resolve({ status: response.statusCode ?? 0, text: Buffer.concat(parts).toString() }));
      });
      request.on("error", fail);
      request.on("close", () => {
        clearTimeout(timer);
        this.open.delete(request);
      });
      request.end(attempt.body);
    });
  }

  async probe(): Promise<this> {
    await this.exchange("GET", "/healthz", {}, { timeoutMs: SILENCE_MS });
    return this;
  }
}

/** Returns the JSON of a success or of a batch, which has a result for each item. Throws other answers. */
function parse(origin: string, status: number, text: string): unknown {
  let body;
  try {
    body = JSON.parse(text);
  } catch {
    body = undefined; // a proxy has answered, or another kind of server
  }
  if (body && (status < 300 || body.results)) return body;
  if (body?.code && body.detail) throw errorOf(body);
  const code = status === 429 ? "throttled" : status >= 500 ? "uncertain" : "invalid";
  throw new FanfoldError(code, `${origin} answers ${status}, and not as Fanfold does: ${text.slice(0, 200).trim()}`);
}

/** Sends requests to one node, and moves to another one when that fails or goes silent. */
export class Transport {
  readonly timeoutMs: number;
  readonly #nodes: Endpoint[];
  readonly #basic: string | undefined;
  readonly #token: Connection["token"];
  readonly #logger: NonNullable<Connection["logger"]>;
  readonly #warned = new Set<string>();
  #current = 0;
  #closed = false;

  constructor(config: Connection) {
    const { urls = ["http://localhost:9094"], user, password, token, tls, timeout, logger, ...rest } = config;
    refuseUnknown(rest);
    if (!Array.isArray(urls) || urls.length === 0) throw new TypeError("urls must be an array of at least one address");
    if ((user === undefined) !== (password === undefined)) throw new TypeError("give both user and password");
    if (user !== undefined && token !== undefined) throw new TypeError("give a password or a token, not both");
    this.timeoutMs = checkInteger("timeout", timeout ?? 30_000, 1, MAX_TIMER_MS);
    this.#nodes = urls.map((url) => new Endpoint(url, tls));
    this.#basic = user === undefined ? undefined : `Basic ${Buffer.from(`${user}:${password}`).toString("base64")}`;
    this.#token = token;
    this.#logger = logger ?? console;
  }

  warn(message: string): void {
    this.#logger.warn(`fanfold: ${message}`);
  }

  /** Logs a condition that lasts, without filling the log. */
  warnSeldom(message: string): void {
    if (this.#warned.has(message)) return;
    this.#warned.add(message);
    setTimeout(() => this.#warned.delete(message), REPEAT_WARNING_MS).unref();
    this.warn(message);
  }

  /** Makes one attempt. It returns its error, because each caller has its own rule for repeating. */
  async send<T>(method: string, path: string, attempt: Attempt = {}): Promise<T | FanfoldError> {
    if (this.#closed) return new FanfoldError("closed", "the client is closed");
    const node = this.#nodes[(this.#current + (attempt.skip ?? 0)) % this.#nodes.length]!;
    const watch = setInterval(() => void this.#leaveIfSilent(node), SILENCE_MS + (attempt.waitMs ?? 0));
    try {
      const { status, text } = await node.exchange(method, path, await this.#headers(), attempt);
      if (status === 503) this.#leave(node);
      if (status < 300 && attempt.skip) this.#current = this.#nodes.indexOf(node);
      return parse(node.url.origin, status, text) as T;
    } catch (cause) {
      const error = cause instanceof FanfoldError ? cause : new FanfoldError("invalid", textOf(cause), { cause });
      if (error.temporary && error.code !== "throttled") this.#leave(node);
      return error;
    } finally {
      clearInterval(watch);
    }
  }

  /** Makes a call that is safe to repeat, until it succeeds or the time is over. */
  async call<T>(method: string, path: string, body?: string): Promise<T> {
    const deadline = performance.now() + this.timeoutMs;
    for (let failures = 0; ; failures++) {
      const timeoutMs = Math.min(ATTEMPT_MS, deadline - performance.now());
      const answer = await this.send<T>(method, path, { body, timeoutMs });
      if (!(answer instanceof FanfoldError)) return answer;
      if (!answer.temporary) throw answer;
      this.warnSeldom(`${answer.message}; trying again`);
      await backoff(failures);
      if (performance.now() >= deadline) throw answer;
    }
  }

  close(): void {
    this.#closed = true;
    for (const node of this.#nodes) node.agent.destroy();
  }

  async #headers(): Promise<http.OutgoingHttpHeaders> {
    const headers: http.OutgoingHttpHeaders = { "content-type": "application/json", "user-agent": "fanfold-typescript" };
    if (this.#basic) headers.authorization = this.#basic;
    try {
      const token = typeof this.#token === "function" ? await this.#token() : this.#token;
      if (token !== undefined) headers.authorization = `Bearer ${token.trim()}`;
    } catch (cause) {
      throw new FanfoldError("unavailable", `get a token: ${textOf(cause)}`, { cause });
    }
    return headers;
  }

  #leave(node: Endpoint): void {
    if (this.#nodes[this.#current] === node) this.#current = (this.#current + 1) % this.#nodes.length;
  }

  /** A machine without power closes no connection. A node that is only slow still answers the probe. */
  async #leaveIfSilent(node: Endpoint): Promise<void> {
    if (node.suspected || this.#nodes.length === 1) return;
    const answers = node.answers;
    const others = this.#nodes.filter((other) => other !== node);
    node.suspected = true;
    const alive = await node
      .probe()
      .catch(() => Promise.any(others.map((other) => other.probe())))
      .catch(() => undefined);
    node.suspected = false;
    if (!alive || node.answers !== answers) return;
    this.#current = this.#nodes.indexOf(alive);
    for (const request of node.open) request.destroy(new Error("the node is silent"));
  }
}
