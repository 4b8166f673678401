import { setImmediate as nextTurn } from "node:timers/promises";
import { FanfoldError } from "./errors.js";
import type { Encoded } from "./message.js";
import { OpenRequests, race, type Request } from "./requests.js";
import { backoff, setPatientTimeout } from "./timers.js";
import { TOKEN_LEVEL, tokenHeader, type Token } from "./tokens.js";
import { LAST_RESPONSE_MS, type Transport } from "./transport.js";
import { MAX_BATCH, brokerTooOld, duration, encodeName, errorOf, withOptionNames, type Result } from "./wire.js";

export interface Published {
  /** The job's name, such as orders:0:17. */
  name: string;
  /**
   * The name with the job's identity, which never matches a job of a recreated topic. The client always sets it.
   * It is optional and not enumerable, so that tests can fake and compare a result without it.
   */
  ref?: string;
  /**
   * True if the queue with the topic's name already had a job with this id, so that this one will not run.
   * Undefined if that job may come from an earlier, uncertain attempt of this same call.
   */
  duplicate: boolean | undefined;
}

/** Some messages of a batch have failed. `results` has an entry for each message, in their order. */
export class BatchError extends FanfoldError {
  override name = "BatchError";

  constructor(readonly results: (Published | FanfoldError)[]) {
    const failed = results.filter((result) => result instanceof FanfoldError);
    super("batch", `${failed.length} of ${results.length} messages have failed; the first: ${failed[0]?.message}`);
  }
}

/** A message whose caller waits. */
interface Pending extends Encoded {
  since: number;
  /** Its open request. */
  request?: Request<Response>;
  /** Its time is over, so the open request is its last one. */
  overdue?: boolean;
  /** Why an earlier attempt may have stored it. */
  doubt?: FanfoldError;
  /** It shared a request that was refused as a whole. */
  alone?: boolean;
  /** That of its request, which is repeated as a whole while it is in doubt. */
  token?: Token | undefined;
  stored?: boolean;
  timer: NodeJS.Timeout;
  resolve(result: Published | FanfoldError): void;
}

interface Stored extends Result {
  job?: string; // see brokerTooOld
  identity?: string;
  duplicate?: boolean;
  warning?: string;
}

interface Response {
  results: Stored[];
}

/** The limit of a request with several messages. nginx accepts 1 MiB by default. */
const MAX_BYTES = 1_000_000;
/** Enough for all the requests that a frozen node can hold until they time out. */
const MAX_REQUESTS = 64;
const OF_CONTENT = ["invalid", "too_large"];
/** These refusals of several messages may be due to only one. */
const OF_ONE_MESSAGE = [...OF_CONTENT, "queue_full"];

/**
 * The messages on their way to one topic. There is one request at a time, so they keep their order,
 * and those that come meanwhile share the next request. A late request holds up only the later messages
 * with one of its keys. An outbox ends when it is empty.
 *
 * A request whose outcome is uncertain is repeated with its retry token. Older brokers have no tokens, so there
 * only the messages with an id are repeated.
 */
export class Outbox {
  readonly done: Promise<void>;
  readonly #path: string;
  readonly #pending = new Set<Pending>();
  /** The request that each key waits for. Until that is late, messages without a key wait too. */
  readonly #busy = new Map<string | undefined, Request<Response>>();
  /** The keys whose last attempt has failed. They share no request with the others. */
  readonly #failing = new Set<string | undefined>();
  readonly #open = new OpenRequests();
  #requests = 0;
  #failures = 0;
  #onChange = () => {};
  #lastError: FanfoldError | undefined;

  constructor(private readonly transport: Transport, private readonly topic: string, ended: () => void) {
    this.#path = `/v1/topics/${encodeName("topic", topic)}/batch`;
    this.done = this.#run(ended);
  }

  add({ json, size, key, hasId }: Encoded): Promise<Published | FanfoldError> {
    return new Promise((resolve) => {
      const timer = setPatientTimeout(() => this.#expire(message), this.transport.timeoutMs);
      const message: Pending = { json, size, key, hasId, since: performance.now(), timer, resolve };
      this.#pending.add(message);
      if (!this.#busy.has(key)) this.#onChange();
    });
  }

  async #run(ended: () => void): Promise<void> {
    await nextTurn();
    await nextTurn(); // between two turns Node reads its sockets, and finds those that were closed while code blocked
    while (this.#pending.size > 0) {
      const batch = this.#requests < MAX_REQUESTS ? this.#nextBatch() : [];
      await new Promise<void>((resolve) => {
        if (batch[0]) {
          if (this.#failing.has(batch[0].key)) resolve();
          void this.#request(batch, resolve);
        } else {
          this.#onChange = resolve;
        }
      });
      await nextTurn();
    }
    this.#open.cancelAll(); // nobody waits for these, so they must not keep the process alive
    ended();
  }

  /** Calls `proceed` when the request has ended or is late. */
  async #request(batch: Pending[], proceed: () => void): Promise<void> {
    // The first attempt must be known to honour the token, so an earlier response decides.
    const token = this.transport.featureLevel >= TOKEN_LEVEL && !batch[0]!.doubt ? this.transport.tokens.take() : undefined;
    for (const message of batch) message.token = token;
    const request = this.#open.add(this.#start(batch, Boolean(batch[0]!.doubt)));
    const copies = new OpenRequests();
    this.#requests++;
    for (const message of batch) {
      message.request = request;
      this.#busy.set(message.key, request);
    }
    if (!(await request.inTime)) {
      this.#release([undefined], request);
      proceed();
      void this.#sendCopies(batch, request, copies);
    }
    this.#record(batch, await request.response);
    copies.cancelAll();
    if (token) {
      await this.#repeat(batch, token, request, proceed);
      this.transport.tokens.release(token);
    }
    if (batch.some(({ key }) => this.#failing.has(key))) await backoff(++this.#failures);
    else if (this.#failing.size === 0) this.#failures = 0;
    this.#requests--;
    this.#release(batch.map(({ key }) => key), request);
    proceed();
  }

  /** Repeats all messages that are in doubt, even if their time is over, because the broker counts them. */
  async #repeat(batch: Pending[], token: Token, original: Request<Response>, proceed: () => void): Promise<void> {
    for (let failures = 0; ; failures++) {
      const doubtful = batch.filter((message) => message.token === token);
      const waiting = new Set(doubtful.filter((message) => this.#pending.has(message)).map(({ key }) => key));
      if (waiting.size === 0) return;
      this.#release([undefined, ...batch.map(({ key }) => key).filter((key) => !waiting.has(key))], original);
      proceed();
      await backoff(failures);
      if (!doubtful.some((message) => this.#pending.has(message))) return;
      this.#record(doubtful, await race(() => this.#open.add(this.#start(doubtful, true))));
    }
  }

  #release(keys: (string | undefined)[], request: Request<Response>): void {
    for (const key of keys) {
      if (this.#busy.get(key) === request) this.#busy.delete(key);
    }
    this.#onChange();
  }

  /** Repeats the messages of a late request, if that is safe. Only the original can make a message fail. */
  async #sendCopies(batch: Pending[], original: Request<Response>, open: OpenRequests): Promise<void> {
    for (let failures = 0; original.result === undefined; failures++) {
      const messages = this.#repeatable(batch);
      if (messages.length === 0) return;
      const errors = await this.#sendCopy(messages, original, open);
      if (original.result !== undefined) return;
      const waiting = new Set(batch.filter((message) => this.#pending.has(message)).map(({ key }) => key));
      this.#release(batch.map(({ key }) => key).filter((key) => !waiting.has(key)), original);
      if (waiting.size === 0) return original.cancel();
      if (!errors.every((error) => error.temporary)) return;
      await backoff(failures);
    }
  }

  /** A copy must not overtake an earlier message that has the same key and no id. */
  #repeatable(batch: Pending[]): Pending[] {
    if (batch[0]!.token) {
      const isAwaited = batch.some((message) => this.#pending.has(message) && !message.overdue);
      return batch.filter((message) => isAwaited && !message.stored);
    }
    const blocked = new Set<string | undefined>();
    return batch.filter((message) => {
      if (!message.hasId && message.key !== undefined) blocked.add(message.key);
      return message.hasId && !blocked.has(message.key) && this.#pending.has(message) && !message.overdue;
    });
  }

  /** Finishes the messages that the copy stores, and returns the errors of the others. */
  async #sendCopy(messages: Pending[], original: Request<Response>, open: OpenRequests): Promise<FanfoldError[]> {
    const earlierDoubts = messages.map((message) => message.doubt);
    for (const message of messages) message.doubt ??= new FanfoldError("uncertain", "a request has had no response");
    let copies = 0;
    const response = await race(() => {
      copies++;
      return open.add(this.#start(messages, true));
    });
    const errors: FanfoldError[] = [];
    if (original.result !== undefined) return errors;
    for (const [i, message] of messages.entries()) {
      const result = response instanceof FanfoldError ? response : response.results[i]!;
      const error = result instanceof FanfoldError ? result : result.error && errorOf(result.error);
      if (!error) {
        this.#answered(message, result as Stored);
        continue;
      }
      errors.push(error);
      // No copy is stored in these cases. A conflict means that repeats are refused.
      if (error.code === "conflict" || (copies === 1 && error.code !== "uncertain")) message.doubt = earlierDoubts[i];
    }
    return errors;
  }

  #nextBatch(): Pending[] {
    const batch: Pending[] = [];
    let size = 0;
    for (const message of this.#pending) {
      const first = batch[0];
      if (message.request || message.token || this.#busy.has(message.key)) continue;
      if (first && this.#failing.has(first.key) !== this.#failing.has(message.key)) continue;
      size += message.size;
      const full = batch.length === MAX_BATCH || size > MAX_BYTES;
      if (first && (full || first.alone || Boolean(first.doubt) !== Boolean(message.doubt))) break;
      batch.push(message);
    }
    return batch;
  }

  #start(batch: Pending[], repeat: boolean): Request<Response> {
    // Without a token, the broker refuses a repeat unless all queues of the topic would still find the duplicate.
    const query = repeat ? `?repeat=${duration("repeat", performance.now() - batch[0]!.since)}` : "";
    const body = `{"messages":[${batch.map((message) => message.json).join()}]}`;
    const token = batch[0]!.token;
    return this.transport.start("POST", this.#path + query, { body, headers: token && tokenHeader(token), repeatable: repeat });
  }

  #record(batch: Pending[], answer: Response | FanfoldError): void {
    for (const { key } of batch) this.#failing.delete(key);
    if (this.#failing.size === 0) this.#lastError = undefined;
    for (const [i, message] of batch.entries()) {
      message.request = undefined;
      const problem = answer instanceof FanfoldError ? undefined : answer.results[i]!.error;
      const error = answer instanceof FanfoldError ? answer : problem && errorOf(problem);
      if (error?.code === "uncertain") message.doubt = error;
      // The broker has refused the earlier tries for the same reason.
      else if (problem && error && message.token && OF_CONTENT.includes(error.code)) delete message.doubt;
      // With a token, the messages of a partition are refused together. While they are in doubt, the batch must stay as it is.
      const isShared = batch.length > 1 && (message.token ? !message.doubt : answer instanceof FanfoldError);
      if (!this.#pending.has(message)) message.stored ||= !error;
      else if (error && isShared && OF_ONE_MESSAGE.includes(error.code)) message.alone = true;
      else if (answer instanceof FanfoldError) this.#failed(message, answer);
      else this.#answered(message, answer.results[i]!);
      if (message.stored || !message.doubt) message.token = undefined;
    }
  }

  #answered(message: Pending, result: Stored): void {
    const duplicate = result.duplicate && message.doubt ? undefined : Boolean(result.duplicate);
    if (result.warning) this.transport.warnSeldom(`publish to ${this.topic}: ${withOptionNames(result.warning)}`);
    message.stored ||= !result.error;
    if (result.error) this.#failed(message, errorOf(result.error));
    else if (result.job === undefined) this.#finish(message, new FanfoldError("uncertain", `publish to ${this.topic}: the job may be stored, but ${brokerTooOld().message}`));
    else this.#finish(message, publishedOf(result.job, result.identity, duplicate));
  }

  #failed(message: Pending, error: FanfoldError): void {
    if (error.temporary) this.#failing.add(message.key);
    if (!error.temporary || message.overdue || (message.doubt && !message.hasId && !message.token)) return this.#giveUp(message, error);
    this.#lastError = error;
    this.transport.warnSeldom(`publish to ${this.topic}: ${error.message}; trying again`);
  }

  #expire(message: Pending): void {
    if (message.request && !message.overdue) {
      // The answer may yet say for sure whether it is stored.
      message.overdue = true;
      message.timer = setPatientTimeout(() => this.#expire(message), LAST_RESPONSE_MS);
      return;
    }
    const silence = new FanfoldError("unavailable", `no response in ${this.transport.timeoutMs} ms`);
    if (message.request?.sent) message.doubt ??= silence;
    else message.request?.cancel(); // it is still connecting, and must not store the message later
    this.#giveUp(message, this.#lastError ?? silence);
    this.#onChange();
  }

  #giveUp(message: Pending, cause: FanfoldError): void {
    const refusal = cause.temporary ? "" : `; a repeat was refused: ${cause.message}`;
    const text = message.doubt ? `the job may be stored: ${message.doubt.message}${refusal}` : cause.message;
    const sureCode = cause.code === "uncertain" ? "unavailable" : cause.code; // the doubt was about another message
    const code = message.doubt ? "uncertain" : sureCode;
    this.#finish(message, new FanfoldError(code, `publish to ${this.topic}: ${text}`, { cause }));
  }

  #finish(message: Pending, result: Published | FanfoldError): void {
    clearInterval(message.timer);
    this.#pending.delete(message);
    message.resolve(result);
  }
}

function publishedOf(name: string, identity: string | undefined, duplicate: boolean | undefined): Published {
  return Object.defineProperty({ name, duplicate }, "ref", { value: identity ? `${name}:${identity}` : name, writable: true });
}
