import http from "node:http";
import https from "node:https";
import type { Socket } from "node:net";
import type { SecureContextOptions, TLSSocket } from "node:tls";
import { FanfoldError, MAX_TIMER_MS, checkInteger, refuseUnknown, textOf } from "./errors.js";
import { backoff, setPatientTimeout, within } from "./timers.js";
import { errorOf } from "./wire.js";

export interface Connection {
  /** The HTTP ports of some nodes. The default is http://localhost:9094. */
  urls?: string[] | undefined;
  user?: string | undefined;
  password?: string | undefined;
  /** A bearer token. A function is called for each request, so it should cache its token. */
  token?: string | (() => string | Promise<string>) | undefined;
  /** For https: `ca`, and `cert` with `key` to log in by certificate. */
  tls?: SecureContextOptions & { servername?: string } | undefined;
  /** How many milliseconds a call keeps trying. The default is 30,000. Workers never give up. */
  timeout?: number | undefined;
  /** Gets failed jobs and outages. The default is the console. */
  logger?: { warn(message: string): void } | undefined;
}

export interface RequestOptions {
  body?: string;
  headers?: http.OutgoingHttpHeaders;
  /** The response to this POST has no list of results or messages. */
  withoutItems?: boolean;
  /** How long the broker is asked to hold the request. */
  waitMs?: number;
  timeoutMs?: number;
  /** Asks the node that comes so many places after the current one. If that succeeds, it becomes the current one. */
  skip?: number;
  /** Keeps the request open if its node is left as silent, and gets the answer if one still comes. */
  late?: (body: unknown) => void;
}

/** A node that cannot serve a request says so within 15 seconds. */
export const ATTEMPT_MS = 20_000;
/** After this time without an answer a node is probed, and the probe gets the same time. */
const SILENCE_MS = 1000;
/** Shorter than the idle time of brokers and usual proxies, which would close a connection under a publish. */
const IDLE_MS = 30_000;
const REPEAT_WARNING_MS = 10_000;
const TOKEN_MS = 10_000;

/** One address, with its connections. */
class Endpoint {
  readonly url: URL;
  readonly agent: http.Agent;
  /** A function for each open request, which gives it up. */
  readonly open = new Set<(cause: Error) => void>();
  readonly #usedAt = new WeakMap<Socket, number>();
  /** At the last attempt it had a bad certificate, or was not Fanfold. */
  wrong = false;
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

  exchange(method: string, path: string, headers: http.OutgoingHttpHeaders, attempt: RequestOptions) {
    return new Promise<{ status: number; text: string }>((resolve, reject) => {
      const secure = this.url.protocol === "https:";
      const options = { method, headers, agent: this.agent, path: this.url.pathname.replace(/\/$/, "") + path };
      this.dropIdle(IDLE_MS); // the agent's own timer is late after the process has stood still
      const request = (secure ? https : http).request(this.url, options);
      const expire = () => {
        this.dropIdle(0); // a firewall that has forgotten this connection has forgotten them too
        request.destroy(new Error("no answer in time"));
      };
      let timer = setPatientTimeout(expire, attempt.timeoutMs ?? ATTEMPT_MS);
      let connected = request.reusedSocket;
      const fail = (cause: NodeJS.ErrnoException) => {
        let code = connected ? "uncertain" : "unavailable";
        const untrusted = (request.socket as TLSSocket | null)?.authorizationError;
        const noHandshake = !connected && /^(EPROTO|ERR_SSL)/.test(cause.code ?? "");
        if (untrusted || noHandshake || /ALERT.*(CERTIFICATE|_CA)/.test(cause.code ?? "")) code = "tls";
        reject(new FanfoldError(code, `${this.url.origin}: ${textOf(cause)}`, { cause }));
      };
      let late: RequestOptions["late"];
      const giveUp = (cause: Error) => {
        late = connected ? attempt.late : undefined;
        if (!late) return request.destroy(cause);
        request.socket?.unref(); // nobody waits for it, so it must not keep the process alive
        timer.unref();
        return fail(cause);
      };
      this.open.add(giveUp);
      request.on("socket", (socket) => {
        this.#usedAt.set(socket, Date.now());
        if (!connected) socket.once(secure ? "secureConnect" : "connect", () => (connected = true));
      });
      request.on("response", (response) => {
        const parts: Buffer[] = [];
        this.answers++;
        response.on("data", (part: Buffer) => {
          if (parts.push(part) === 1) return;
          // A large answer on a slow line is no silence.
          this.answers++;
          clearInterval(timer);
          timer = setPatientTimeout(expire, ATTEMPT_MS).unref();
        });
        response.on("error", fail);
        response.on("end", () => {
          const text = Buffer.concat(parts).toString();
          late?.(parse(text));
          resolve({ status: response.statusCode ?? 0, text });
        });
      });
      request.on("error", fail);
      request.on("close", () => {
        clearInterval(timer);
        this.open.delete(giveUp);
      });
      request.end(attempt.body);
    });
  }

  dropIdle(ms: number): void {
    const limit = Date.now() - ms; // this clock goes on while the machine sleeps
    for (const sockets of Object.values(this.agent.freeSockets)) {
      for (const socket of sockets ?? []) if (socket.readableEnded || (this.#usedAt.get(socket) ?? 0) <= limit) socket.destroy();
    }
  }

  async probe(): Promise<this> {
    await this.exchange("GET", "/healthz", {}, { timeoutMs: SILENCE_MS });
    return this;
  }
}

function parse(text: string) {
  try {
    return JSON.parse(text);
  } catch {
    return undefined; // a proxy has answered, or another kind of server
  }
}

function asOutage(cause: FanfoldError): FanfoldError {
  return new FanfoldError("unavailable", cause.message, { cause });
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
  #succeeded = false;
  #tokenRefusedAt: number | undefined;
  #closed = false;

  constructor(config: Connection) {
    const { urls = ["http://localhost:9094"], user, password, token, tls, timeout, logger, ...rest } = config;
    refuseUnknown(rest);
    if (!Array.isArray(urls) || urls.length === 0) throw new TypeError("urls must be an array of at least one address");
    if ((user === undefined) !== (password === undefined)) throw new TypeError("give both user and password");
    if (user !== undefined && token !== undefined) throw new TypeError("give a password or a token, not both");
    if (!["undefined", "string", "function"].includes(typeof token)) throw new TypeError("token must be a string or a function");
    if (logger && typeof logger.warn !== "function") throw new TypeError("logger must have a method warn, as console has");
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
  async send<T>(method: string, path: string, attempt: RequestOptions = {}): Promise<T | FanfoldError> {
    if (this.#closed) return new FanfoldError("closed", "the client is closed");
    const node = this.#nodes[(this.#current + (attempt.skip ?? 0)) % this.#nodes.length]!;
    const watch = setInterval(() => void this.#leaveIfSilent(node), SILENCE_MS + (attempt.waitMs ?? 0));
    try {
      const { status, text } = await node.exchange(method, path, await this.#headers(attempt.headers), attempt);
      if (status === 503) this.#leave(node);
      if (status < 300 && attempt.skip) this.#current = this.#nodes.indexOf(node);
      return this.#read(node, method === "POST" && !attempt.withoutItems, status, text) as T;
    } catch (cause) {
      let error = cause instanceof FanfoldError ? cause : new FanfoldError("invalid", textOf(cause), { cause });
      if (error.code === "tls") error = this.#wrongAddress(node, error);
      if (error.temporary && error.code !== "throttled") this.#leave(node);
      return error;
    } finally {
      clearInterval(watch);
    }
  }

  /**
   * Repeats a request until it succeeds or the time is over.
   * A request that is not `repeatable` is sent again only if it surely was not carried out.
   */
  async call<T>(method: string, path: string, body?: string, { repeatable = true } = {}): Promise<T> {
    const deadline = performance.now() + this.timeoutMs;
    for (let failures = 0; ; failures++) {
      const timeoutMs = Math.min(ATTEMPT_MS, deadline - performance.now());
      const answer = await this.send<T>(method, path, { body, timeoutMs, withoutItems: true });
      if (!(answer instanceof FanfoldError)) return answer;
      if (!answer.temporary || (answer.code === "uncertain" && !repeatable)) throw answer;
      this.warnSeldom(`${answer.message}; trying again`);
      await backoff(failures);
      if (performance.now() >= deadline) throw answer;
    }
  }

  close(): void {
    this.#closed = true;
    for (const node of this.#nodes) node.agent.destroy();
  }

  async #headers(extra: http.OutgoingHttpHeaders | undefined): Promise<http.OutgoingHttpHeaders> {
    const headers: http.OutgoingHttpHeaders = { "content-type": "application/json", "user-agent": "fanfold-typescript", ...extra };
    if (this.#basic) headers.authorization = this.#basic;
    if (this.#token === undefined) return headers;
    let token;
    try {
      token = typeof this.#token === "function" ? await within(Math.min(TOKEN_MS, this.timeoutMs), this.#token()) : this.#token;
    } catch (cause) {
      throw new FanfoldError("unavailable", `get a token: ${textOf(cause)}`, { cause });
    }
    if (typeof token !== "string") throw new TypeError("the token function must return a string");
    headers.authorization = `Bearer ${token.trim()}`;
    return headers;
  }

  /** Returns the JSON of a success or of a batch, which has a result for each item. Throws other answers. */
  #read(node: Endpoint, hasItems: boolean, status: number, text: string): unknown {
    const body = parse(text);
    node.wrong = false;
    if (hasItems ? Array.isArray(body?.results ?? body?.messages) : body && status < 300) {
      this.#succeeded = true;
      this.#tokenRefusedAt = undefined;
      return body;
    }
    if (body?.code && body.detail) throw status === 401 ? this.#refusedLogin(errorOf(body)) : errorOf(body);
    const message = `${node.url.origin} answers ${status}, and not as Fanfold 0.5 or later does: ${text.slice(0, 200).trim()}`;
    if (status === 413) throw new FanfoldError("too_large", message);
    if (status === 429) throw new FanfoldError("throttled", message);
    if (status >= 500) throw new FanfoldError("uncertain", message);
    if (this.#succeeded) throw new FanfoldError(status < 300 || status === 408 ? "uncertain" : "unavailable", message);
    throw this.#wrongAddress(node, new FanfoldError("invalid", message));
  }

  /** The error is final only if all addresses agree. */
  #wrongAddress(node: Endpoint, error: FanfoldError): FanfoldError {
    node.wrong = true;
    if (!this.#nodes.every((other) => other.wrong)) return asOutage(error);
    for (const other of this.#nodes) other.wrong = false; // the next call asks all of them again
    return error;
  }

  /** A token function gets some time to come up with a fresh token. */
  #refusedLogin(error: FanfoldError): FanfoldError {
    if (typeof this.#token !== "function") return error;
    this.#tokenRefusedAt ??= performance.now();
    return performance.now() - this.#tokenRefusedAt < this.timeoutMs ? asOutage(error) : error;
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
    for (const giveUp of node.open) giveUp(new Error("the node is silent"));
  }
}
