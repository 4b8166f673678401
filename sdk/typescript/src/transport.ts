import http from "node:http";
import https from "node:https";
import type { Socket } from "node:net";
import { hostname } from "node:os";
import type { SecureContextOptions, TLSSocket } from "node:tls";
import { FanfoldError, MAX_TIMER_MS, checkInteger, refuseUnknown, textOf } from "./errors.js";
import { Login, type Credentials } from "./login.js";
import { classifyRefusals } from "./older-brokers.js";
import { Request, ResponseTimes, race } from "./requests.js";
import { backoff, setPatientTimeout } from "./timers.js";
import { Tokens } from "./tokens.js";
import { errorOf } from "./wire.js";

/** The id under which the brokers count this process as one worker. It is not random, so that all threads agree on it. */
function workerId(): string {
  return process.env["FANFOLD_WORKER_ID"] || `${hostname()}-${process.pid}-${performance.timeOrigin}`;
}

export interface Connection extends Credentials {
  /** The HTTP ports of some nodes. The default is http://localhost:9094. */
  urls?: string[] | undefined;
  /** For https: `ca`, and `cert` with `key` to log in by certificate. */
  tls?: SecureContextOptions & { servername?: string } | undefined;
  /** How many milliseconds a call keeps trying. The default is 30,000. Workers never give up. */
  timeout?: number | undefined;
  /** Gets failed jobs and outages. The failures of tasks go to `error`, if it has that method. The default is the console. */
  logger?: { warn(message: string): void; error?(message: string): void } | undefined;
}

export interface RequestOptions {
  body?: string;
  headers?: http.OutgoingHttpHeaders;
  /** The response to this POST has no list of results or messages. */
  withoutItems?: boolean;
  /** How long the broker is asked to hold the request. */
  waitMs?: number;
  /** The default follows the latest response times. */
  lateAfterMs?: number;
  /** The request is cancelled after this time, even if its response is arriving. */
  timeoutMs?: number;
  /** False if no copy can replace the request. */
  repeatable?: boolean;
}

/** How long a call waits beyond its timeout for a request that is already open. */
export const LAST_RESPONSE_MS = 250;
/** Calls such as declare vary too much in their work for the usual threshold. */
export const CALL_LATE_MS = 2000;
/** A large request gets more time, at this rate. */
const UPLOAD_BYTES_PER_MS = 250;
/** The limit of that time, so that a large request can still fail over within the default timeout. */
const MAX_UPLOAD_MS = 10_000;
const PROBE_WITHIN_MS = 1000;
/** Shorter than the idle time of brokers and usual proxies, which would close a connection under a publish. */
const IDLE_MS = 30_000;
const REPEAT_WARNING_MS = 10_000;
/** Matches the codes for a certificate whose issuer is not trusted. A CA does not fix a wrong host name or an expired certificate. */
const UNKNOWN_CA = /SELF_SIGNED|UNABLE_TO_(GET_ISSUER|VERIFY_LEAF)/;

const PROXY_ERRORS: Record<number, [code: string, explanation: string]> = {
  408: ["uncertain", "a proxy timed out while reading the request"],
  413: ["too_large", "the request is too large for a proxy; in nginx, raise client_max_body_size"],
  429: ["throttled", "a proxy limits the rate of requests"],
  502: ["uncertain", "a proxy could not reach a Fanfold node, or lost its connection to the node"],
  503: ["uncertain", "a proxy has no Fanfold node available"],
  504: ["uncertain", "a proxy timed out waiting for a Fanfold node"],
};

/** One address, with its connections. */
class Endpoint {
  readonly url: URL;
  readonly agent: http.Agent;
  /** Its open requests that no copy can replace. */
  readonly unrepeatable = new Set<Pick<Request, "cancel">>();
  readonly #usedAt = new WeakMap<Socket, number>();
  /** How many bytes each connection had received when it became idle. */
  readonly #readWhenIdle = new WeakMap<Socket, number>();
  /** At the last attempt it had a bad certificate, or was not Fanfold. */
  wrong = false;
  /** How often the client has left it since its last useful response. */
  departures = 0;
  responses = 0;
  probing = false;

  constructor(url: string, tls: Connection["tls"]) {
    if (!/^https?:\/\/[^@?#]+$/.test(url)) {
      throw new TypeError("each of urls must look like http://localhost:9094, without a user or password");
    }
    this.url = new URL(url);
    const secure = this.url.protocol === "https:";
    if ((tls && typeof tls === "string") || tls instanceof Uint8Array) {
      throw new TypeError('tls must be an object of TLS options; write tls: { ca: readFileSync("ca.crt") }');
    }
    if (tls && !secure) throw new TypeError(`tls is set, so ${url} must begin with https`);
    // Node.js ignores such a CA, and would only report an untrusted certificate.
    if (typeof tls?.ca === "string" && tls.ca !== "" && !tls.ca.includes("-----BEGIN ")) {
      throw new TypeError('tls.ca must be the contents of a PEM file, not its path; write ca: readFileSync("ca.crt")');
    }
    this.agent = new (secure ? https : http).Agent({ ...tls, keepAlive: true, timeout: IDLE_MS });
    this.agent.on("free", (socket: Socket) => this.#readWhenIdle.set(socket, socket.bytesRead));
  }

  /** Returns the text of the response, and records the progress in `attempt`. */
  exchange<T>(attempt: Request<T>, method: string, path: string, headers: http.OutgoingHttpHeaders, body?: string) {
    return new Promise<string>((resolve, reject) => {
      if (attempt.result !== undefined) throw attempt.result; // it was cancelled while it waited for credentials
      const secure = this.url.protocol === "https:";
      const options = { method, headers, agent: this.agent, path: this.url.pathname.replace(/\/$/, "") + path };
      this.dropIdle(IDLE_MS); // the agent's own timer is late after the process has stood still
      const request = (secure ? https : http).request(this.url, options);
      // A request serves many callers. An HTTP tracer adds the trace of one, which the broker would copy to all their jobs.
      if (!request.headersSent) request.removeHeader("traceparent");
      attempt.sent = request.reusedSocket;
      attempt.abort = () => request.destroy();
      const fail = (cause: NodeJS.ErrnoException) => {
        // A failed write means that the server has not got the whole request.
        const unwritten = cause.code === "EPIPE" && attempt.status === 0;
        let code = attempt.sent && !unwritten ? "uncertain" : "unavailable";
        const untrusted = (request.socket as TLSSocket | null)?.authorizationError;
        const noHandshake = !attempt.sent && /^(EPROTO|ERR_SSL)/.test(cause.code ?? "");
        if (untrusted || noHandshake || /ALERT.*(CERTIFICATE|_CA)/.test(cause.code ?? "")) code = "tls";
        const hint = UNKNOWN_CA.test(cause.code ?? "") ? "; pass the cluster's CA certificate in tls.ca" : "";
        reject(new FanfoldError(code, `${this.url.origin}: ${textOf(cause)}${hint}`, { cause }));
      };
      request.on("socket", (socket) => {
        this.#usedAt.set(socket, Date.now());
        if (!attempt.sent) socket.once(secure ? "secureConnect" : "connect", () => (attempt.sent = true));
      });
      request.on("response", (response) => {
        const parts: Buffer[] = [];
        this.responses++;
        attempt.status = response.statusCode ?? 0;
        attempt.hasVersion = "fanfold-version" in response.headers;
        attempt.featureLevel = Number(response.headers["fanfold-feature-level"]) || 0;
        response.on("data", (part: Buffer) => {
          parts.push(part);
          attempt.noteProgress();
        });
        response.on("error", fail);
        response.on("end", () => resolve(Buffer.concat(parts).toString()));
      });
      request.on("error", fail);
      request.end(body);
    });
  }

  dropIdle(ms: number): void {
    const limit = Date.now() - ms; // this clock goes on while the machine sleeps
    for (const sockets of Object.values(this.agent.freeSockets)) {
      for (const socket of sockets ?? []) {
        // A stopping node writes a 503 to an idle connection. Node.js discards that, and sees the end only later.
        const closing = socket.readableEnded || socket.bytesRead !== this.#readWhenIdle.get(socket);
        if (closing || (this.#usedAt.get(socket) ?? 0) <= limit) socket.destroy();
      }
    }
  }

  async isUp(): Promise<boolean> {
    const probe: Request = new Request(this.url.origin, PROBE_WITHIN_MS, 0, () => probe.cancel());
    const up = await this.exchange(probe, "GET", "/healthz", {}).then(() => true, () => false);
    probe.finish(up);
    return up;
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

/** Sends requests to one node, and moves to another one when a request fails or is late. */
export class Transport {
  readonly #headers = {
    "content-type": "application/json",
    "user-agent": "fanfold-typescript",
    "fanfold-worker-id": encodeURIComponent(workerId()),
    "fanfold-results": "explicit", // an ack without a result records none
  };
  readonly timeoutMs: number;
  readonly tokens = new Tokens();
  /** Of the cluster, as the latest response of a broker has reported it. */
  featureLevel = 0;
  readonly #nodes: Endpoint[];
  readonly #login: Login;
  readonly #times = new Map<string, ResponseTimes>();
  readonly #logger: NonNullable<Connection["logger"]>;
  readonly #warned = new Set<string>();
  #current: Endpoint;
  #succeeded = false;
  #closed = false;

  constructor(config: Connection) {
    const { urls = ["http://localhost:9094"], user, password, passwordFile, token, tls, timeout, logger, ...rest } = config;
    refuseUnknown(rest);
    if (!Array.isArray(urls) || urls.length === 0) throw new TypeError("urls must be an array of at least one address");
    if (logger && typeof logger.warn !== "function") throw new TypeError("logger must have a method warn, as console has");
    this.timeoutMs = checkInteger("timeout", timeout ?? 30_000, 1, MAX_TIMER_MS);
    this.#nodes = urls.map((url) => new Endpoint(url, tls));
    this.#current = this.#nodes[0]!;
    this.#login = new Login({ user, password, passwordFile, token }, this.timeoutMs);
    this.#logger = logger ?? console;
  }

  warn(message: string): void {
    this.#logger.warn(`fanfold: ${message}`);
  }

  error(message: string): void {
    if (typeof this.#logger.error === "function") this.#logger.error(`fanfold: ${message}`);
    else this.warn(message);
  }

  /** Logs a condition that lasts, without filling the log. */
  warnSeldom(message: string): void {
    if (this.#warned.has(message)) return;
    this.#warned.add(message);
    setTimeout(() => this.#warned.delete(message), REPEAT_WARNING_MS).unref();
    this.warn(message.replace("; try again; trying again", "; trying again")); // the broker's advice is for a caller that does not retry
  }

  /** Returns the time after which a request for an action, such as "extend", is late. */
  lateAfterMs(action: string, leastMs?: number): number {
    return this.#timesOf(action).lateAfterMs(leastMs);
  }

  /** Starts one attempt at the current node. */
  start<T>(method: string, path: string, options: RequestOptions = {}): Request<T> {
    const node = this.#current;
    const { body = "", waitMs = 0, timeoutMs, repeatable = true } = options;
    const times = this.#timesOf(method === "POST" ? path.split("?")[0]!.split("/").pop()! : method);
    const extraMs = waitMs + Math.min(Buffer.byteLength(body) / UPLOAD_BYTES_PER_MS, MAX_UPLOAD_MS);
    const request: Request<T> = new Request(node.url.origin, options.lateAfterMs ?? times.lateAfterMs(), extraMs, () => this.#onLate(node, request));
    const timer = timeoutMs === undefined ? undefined : setPatientTimeout(() => request.cancel(), timeoutMs);
    const startedAt = performance.now();
    if (!repeatable) node.unrepeatable.add(request);
    void this.#attempt(node, request, method, path, options);
    void request.response.finally(() => {
      clearInterval(timer);
      node.unrepeatable.delete(request);
      const elapsedMs = performance.now() - startedAt;
      // A take that ends before its wait is over reveals nothing about the broker's speed.
      if (request.status > 0 && request.status < 500 && elapsedMs >= waitMs) times.add(elapsedMs - extraMs);
    });
    return request;
  }

  /**
   * Repeats a request until it succeeds, the time is over, or the signal has aborted.
   * A request that is not `repeatable` is sent again only if it surely was not carried out.
   */
  async call<T>(method: string, path: string, body?: string, { repeatable = true, signal }: { repeatable?: boolean; signal?: AbortSignal } = {}): Promise<T> {
    const deadline = performance.now() + this.timeoutMs;
    const lateAfterMs = Math.max(CALL_LATE_MS, this.lateAfterMs(method));
    const start = () => {
      const timeoutMs = deadline + LAST_RESPONSE_MS - performance.now();
      return this.start<T>(method, path, { body, timeoutMs, lateAfterMs, repeatable, withoutItems: true });
    };
    for (let failures = 0; ; failures++) {
      const result = await (repeatable ? race(start) : start().response);
      if (!(result instanceof FanfoldError)) return result;
      if (!result.temporary || (result.code === "uncertain" && !repeatable)) throw result;
      this.warnSeldom(`${result.message}; trying again`);
      await backoff(failures, deadline - performance.now());
      if (performance.now() >= deadline || signal?.aborted) throw result;
    }
  }

  leaveCurrentNode(): void {
    this.#leave(this.#current);
  }

  close(): void {
    this.#closed = true;
    for (const node of this.#nodes) node.agent.destroy();
  }

  #timesOf(action: string): ResponseTimes {
    const times = this.#times.get(action) ?? new ResponseTimes();
    this.#times.set(action, times);
    return times;
  }

  async #attempt<T>(node: Endpoint, request: Request<T>, method: string, path: string, options: RequestOptions): Promise<void> {
    const exchange = async (authorization: string | undefined) => {
      if (this.#closed) throw new FanfoldError("closed", "the client is closed");
      const headers = { ...this.#headers, ...options.headers, ...(authorization && { authorization }) };
      const text = await node.exchange(request, method, path, headers, options.body);
      if (request.status === 401) request.sent = false; // it was not carried out
      return text;
    };
    try {
      const authorization = await this.#login.authorization();
      let text = await exchange(authorization);
      if (request.status === 401 && (await this.#login.hasNewPassword(authorization))) {
        request.status = 0;
        text = await exchange(await this.#login.authorization());
      }
      if (request.featureLevel > 0 || request.status < 300) this.featureLevel = request.featureLevel; // an error may come from a proxy
      if (request.status < 500) node.departures = 0;
      else this.#leave(node);
      request.finish(this.#read(node, method === "POST" && !options.withoutItems, request, text) as T);
    } catch (cause) {
      if (request.result !== undefined) return; // it was cancelled
      let error = cause instanceof FanfoldError ? cause : new FanfoldError("invalid", textOf(cause), { cause });
      // A restarting proxy may show a placeholder certificate.
      if (error.code === "tls") error = this.#succeeded ? asOutage(error) : this.#wrongAddress(node, error);
      if (error.temporary && error.code !== "throttled") this.#leave(node);
      request.finish(error);
    }
  }

  /** Returns the JSON of a success or of a batch, which has a result for each item. Throws other answers. */
  #read(node: Endpoint, hasItems: boolean, { status, hasVersion }: Pick<Request, "status" | "hasVersion">, text: string): unknown {
    const body = parse(text);
    if (body && !hasVersion) classifyRefusals(body);
    node.wrong = false;
    if (hasItems ? Array.isArray(body?.results ?? body?.messages) : body && status < 300) {
      this.#succeeded = true;
      this.#login.noteAccepted();
      return body;
    }
    if (body?.code && body.detail) throw status === 401 ? this.#login.judgeRefusal(errorOf(body)) : errorOf(body);
    const known = PROXY_ERRORS[status];
    if (known) throw new FanfoldError(known[0], `${node.url.origin} returned ${status}: ${known[1]}`);
    const message = text.includes("HTTP request to an HTTPS server")
      ? `${node.url.origin} uses TLS, so its address must begin with https://`
      : `${node.url.origin} returned status ${status}, which is not a response of Fanfold 0.5 or later: ${text.slice(0, 200).trim()}`;
    if (status >= 500) throw new FanfoldError("uncertain", message);
    if (this.#succeeded) throw new FanfoldError(status < 300 ? "uncertain" : "unavailable", message);
    throw this.#wrongAddress(node, new FanfoldError("invalid", message));
  }

  /** The error is final only if all addresses agree. */
  #wrongAddress(node: Endpoint, error: FanfoldError): FanfoldError {
    node.wrong = true;
    if (!this.#nodes.every((other) => other.wrong)) return asOutage(error);
    for (const other of this.#nodes) other.wrong = false; // the next call asks all of them again
    return error;
  }

  /** Moves to the next node, and passes over those that have failed more often. */
  #leave(node: Endpoint): void {
    if (this.#current !== node || this.#nodes.length === 1) return;
    node.departures++;
    const index = this.#nodes.indexOf(node);
    const others = [...this.#nodes.slice(index + 1), ...this.#nodes.slice(0, index)];
    this.#current = others.reduce((best, other) => (other.departures < best.departures ? other : best));
  }

  #onLate<T>(node: Endpoint, request: Request<T>): void {
    if (!request.late) {
      this.#leave(node);
      node.dropIdle(0); // a firewall that has forgotten this connection has forgotten them too
    }
    if (node.unrepeatable.has(request) && !node.probing && this.#nodes.length > 1) void this.#cancelIfDown(node);
  }

  /** Spares the callers of unrepeatable requests a long wait. A node that is only slow passes the health check. */
  async #cancelIfDown(node: Endpoint): Promise<void> {
    const responses = node.responses;
    const others = this.#nodes.filter((other) => other !== node);
    node.probing = true;
    const down = !(await node.isUp()) && (await Promise.all(others.map((other) => other.isUp()))).includes(true);
    node.probing = false;
    if (!down || node.responses !== responses) return;
    for (const request of node.unrepeatable) request.cancel("the node does not respond");
  }
}
