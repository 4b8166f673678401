import { setImmediate as nextTurn } from "node:timers/promises";
import { FanfoldError } from "./errors.js";
import type { Encoded } from "./message.js";
import { backoff, setPatientTimeout } from "./timers.js";
import type { Transport } from "./transport.js";
import { MAX_BATCH, brokerTooOld, duration, encodeName, errorOf, type Result } from "./wire.js";

export interface Published {
  /** The job's name, such as orders:0:17. */
  name: string;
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
  /** It is in a request that has no answer yet. */
  sending?: boolean;
  /** Its time is over, so the open request is its last one. */
  overdue?: boolean;
  /** Why an earlier attempt may have stored it. */
  doubt?: FanfoldError;
  /** It shared a request that was refused as a whole. */
  alone?: boolean;
  timer: NodeJS.Timeout;
  resolve(result: Published | FanfoldError): void;
}

interface Stored extends Result {
  job?: string; // see brokerTooOld
  duplicate?: boolean;
  warning?: string;
}

/** The limit of a request with several messages. */
const MAX_BYTES = 1 << 20;
/** After this time a request no longer holds up the messages with other keys. */
const SLOW_MS = 1000;
const MAX_REQUESTS = 16;

/**
 * The messages on their way to one topic. There is one request at a time, so they keep their order,
 * and those that come meanwhile share the next request. Only a slow request is overtaken, and only by other keys:
 * it may wait for a partition that has no leader. An outbox ends when it is empty.
 */
export class Outbox {
  readonly done: Promise<void>;
  readonly #path: string;
  readonly #pending = new Set<Pending>();
  /** The keys of the open requests. Messages without a key count as one key. */
  readonly #busy = new Set<string | undefined>();
  /** The keys whose last attempt has failed. They share no request with the others. */
  readonly #failing = new Set<string | undefined>();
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
      let timer: NodeJS.Timeout | undefined;
      await new Promise<void>((resolve) => {
        if (batch[0]) {
          timer = setTimeout(resolve, this.#failing.has(batch[0].key) ? 0 : SLOW_MS);
          void this.#request(batch).then(resolve);
        } else {
          this.#onChange = resolve;
        }
      });
      clearTimeout(timer);
      await nextTurn();
    }
    ended();
  }

  async #request(batch: Pending[]): Promise<void> {
    this.#requests++;
    for (const { key } of batch) this.#busy.add(key);
    await this.#send(batch);
    if (batch.some(({ key }) => this.#failing.has(key))) await backoff(++this.#failures);
    else if (this.#failing.size === 0) this.#failures = 0;
    for (const { key } of batch) this.#busy.delete(key);
    this.#requests--;
    this.#onChange();
  }

  #nextBatch(): Pending[] {
    const batch: Pending[] = [];
    let size = 0;
    for (const message of this.#pending) {
      const first = batch[0];
      if (this.#busy.has(message.key)) continue;
      if (first && this.#failing.has(first.key) !== this.#failing.has(message.key)) continue;
      size += message.size;
      const full = batch.length === MAX_BATCH || size > MAX_BYTES;
      if (first && (full || first.alone || Boolean(first.doubt) !== Boolean(message.doubt))) break;
      batch.push(message);
    }
    return batch;
  }

  async #send(batch: Pending[]): Promise<void> {
    const first = batch[0]!;
    // The broker refuses a repeat unless all queues of the topic would still find the duplicate.
    const query = first.doubt ? `?repeat=${duration("repeat", performance.now() - first.since)}` : "";
    const body = `{"messages":[${batch.map((message) => message.json).join()}]}`;
    for (const message of batch) message.sending = true;
    const answer = await this.transport.send<{ results: Stored[] }>("POST", this.#path + query, { body });
    for (const { key } of batch) this.#failing.delete(key);
    if (this.#failing.size === 0) this.#lastError = undefined;
    for (const [i, message] of batch.entries()) {
      message.sending = false;
      if (!(answer instanceof FanfoldError)) this.#answered(message, answer.results[i]!);
      else if (batch.length > 1 && ["invalid", "too_large"].includes(answer.code)) message.alone = true;
      else this.#failed(message, answer);
    }
  }

  #answered(message: Pending, result: Stored): void {
    const duplicate = result.duplicate && message.doubt ? undefined : Boolean(result.duplicate);
    if (result.warning) this.transport.warnSeldom(`publish to ${this.topic}: ${result.warning}`);
    if (result.error) this.#failed(message, errorOf(result.error));
    else if (result.job === undefined) this.#finish(message, new FanfoldError("uncertain", `publish to ${this.topic}: the job may be stored, but ${brokerTooOld().message}`));
    else this.#finish(message, { name: result.job, duplicate });
  }

  #failed(message: Pending, error: FanfoldError): void {
    if (error.temporary) this.#failing.add(message.key);
    if (error.code === "uncertain") message.doubt = error;
    if (!error.temporary || message.overdue || (message.doubt && !message.hasId)) return this.#giveUp(message, error);
    this.#lastError = error;
    this.transport.warnSeldom(`publish to ${this.topic}: ${error.message}; trying again`);
  }

  #expire(message: Pending): void {
    if (message.sending && !message.overdue) {
      // The answer may yet say for sure whether it is stored.
      message.overdue = true;
      message.timer = setPatientTimeout(() => this.#expire(message), this.transport.timeoutMs);
      return;
    }
    const silence = new FanfoldError("unavailable", `no answer in ${this.transport.timeoutMs} ms`);
    if (message.sending) message.doubt ??= silence;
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
