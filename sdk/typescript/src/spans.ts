// OpenTelemetry spans, which are made only if the program has registered a tracer provider. They follow OpenTelemetry's
// conventions for messaging, with the same names as the Go library's.
import { isError, textOf } from "./errors.js";
import { Snooze, type Job } from "./job.js";
import { TASK_HEADER } from "./wire.js";

interface Span {
  setAttribute(name: string, value: string): unknown;
  setStatus(status: { code: number; message: string }): unknown;
  recordException(error: Error | string): void;
  end(): void;
}

interface SpanOptions {
  kind: number;
  attributes: Record<string, string | number | undefined>;
  root?: boolean;
  links?: { context: object }[];
}

type Headers = Record<string, string>;

/** The providers that a program has registered. Every copy of @opentelemetry/api 1.x shares them under this symbol. */
interface Providers {
  trace?: { getTracer(name: string): { startActiveSpan<T>(name: string, options: SpanOptions, context: unknown, run: (span: Span) => T): T } };
  context?: { active(): unknown };
  propagation?: { inject(context: unknown, carrier: Headers, setter: object): void; extract(context: unknown, carrier: Headers, getter: object): unknown };
}

const PROVIDERS = Symbol.for("opentelemetry.js.api.1");
const PRODUCER = 3;
const CONSUMER = 4;
const ERROR = 2;
const TRACEPARENT = /^[\da-f]{2}-([\da-f]{32})-([\da-f]{16})-([\da-f]{2})/;
const HEADER_ACCESS = {
  set: (headers: Headers, name: string, value: string) => (headers[name] = value),
  get: (headers: Headers, name: string) => headers[name],
  keys: Object.keys,
};

function providers(): Providers {
  return (globalThis as { [PROVIDERS]?: Providers })[PROVIDERS] ?? {};
}

/** Returns the current trace context and baggage, as the program's propagators write them. */
export function traceHeaders(): Headers {
  const { context, propagation } = providers();
  const headers = {};
  if (context) propagation?.inject(context.active(), headers, HEADER_ACCESS);
  return headers;
}

function inSpan<T>(operation: string, topic: string, options: SpanOptions, parent: unknown, run: () => Promise<T>): Promise<T> {
  const attributes = {
    "messaging.system": "fanfold",
    "messaging.operation.name": operation,
    "messaging.operation.type": operation,
    "messaging.destination.name": topic,
    ...options.attributes,
  };
  return providers().trace!.getTracer("fanfold").startActiveSpan(`${operation} ${topic}`, { ...options, attributes }, parent, async (span) => {
    try {
      return await run();
    } catch (error) {
      if (!(error instanceof Snooze)) {
        span.recordException(isError(error) ? error : textOf(error));
        span.setAttribute("error.type", isError(error) ? error.name : typeof error);
        span.setStatus({ code: ERROR, message: textOf(error) });
      }
      throw error;
    } finally {
      span.end();
    }
  });
}

/** Runs the encoding and the publishing of jobs. `headers` are those of a single job. */
export function sending<T>(topic: string, headers: Headers | undefined, run: () => Promise<T>): Promise<T> {
  const { trace, context } = providers();
  if (!trace || !context) return run();
  return inSpan("send", topic, { kind: PRODUCER, attributes: { "fanfold.task": headers?.[TASK_HEADER] } }, context.active(), run);
}

function linkTo({ traceparent }: Job): { context: object }[] {
  const [, traceId, spanId, flags] = TRACEPARENT.exec(traceparent ?? "") ?? [];
  return flags === undefined ? [] : [{ context: { traceId, spanId, traceFlags: Number.parseInt(flags, 16), isRemote: true } }];
}

/** Runs a handler. Its span is linked to those that sent its jobs, and is the child of a single job's. */
export function processing<T>(topic: string, jobs: Job[], run: () => T | Promise<T>): T | Promise<T> {
  const { trace, context, propagation } = providers();
  if (!trace || !context) return run();
  const job = jobs.length === 1 ? jobs[0] : undefined;
  const attributes = job
    ? { "messaging.message.id": job.id ?? job.name, "fanfold.delivery.count": job.deliveries, "fanfold.task": job.headers[TASK_HEADER] }
    : { "messaging.batch.message_count": jobs.length };
  const active = context.active();
  const parent = (job && propagation?.extract(active, job.headers, HEADER_ACCESS)) ?? active;
  // Otherwise the span in which the worker was started would be the parent of every job without a trace.
  const root = parent === active;
  return inSpan("process", topic, { kind: CONSUMER, attributes, root, links: jobs.flatMap(linkTo) }, parent, async () => run());
}
