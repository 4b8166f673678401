// The headers of a delivered job.

// Copies of SingleJobHeaders and IDHeaders in internal/formats/queuewire, against which interop/libraries tests them.
const SINGLE_JOB_PREFIXES = ["fanfold.", "__dlq.errors.", "aws.sns.", "amqp.header.fanfold."];
const SINGLE_JOB_NAMES = new Set([
  "ce_id",
  "aws.message.id",
  "aws.sender",
  "amqp.message-id",
  "amqp.dead-letter",
  "amqp.exchange",
  "amqp.expiration",
  "amqp.priority",
  "amqp.routing-key",
  "amqp.timestamp",
  "amqp.types",
  "amqp.user-id",
]);
const ID_HEADERS = ["fanfold.id", "ce_id", "aws.message.id", "amqp.message-id"];

/** The content type describes this job's value. Publishing chooses that of a new job from its data. */
function isUnlisted(name: string): boolean {
  return SINGLE_JOB_NAMES.has(name) || SINGLE_JOB_PREFIXES.some((prefix) => name.startsWith(prefix)) || name.toLowerCase() === "content-type";
}

function unlistedProperty(name: string, received: string): PropertyDescriptor {
  return {
    configurable: true,
    get: () => received,
    // A value that the program sets is meant to be sent.
    set(value: string) {
      Object.defineProperty(this, name, { value, configurable: true, enumerable: true, writable: true });
    },
  };
}

/** Most jobs have this header. V8 adds a property much faster if it has seen the same accessors before. */
const JSON_TYPE = unlistedProperty("content-type", "application/json");

/**
 * The result lists only the headers that a new job may inherit. A lookup by name also finds those of this single job.
 * @param binary The headers whose values are not UTF-8, so that their text would be wrong in a new job.
 */
export function headersOf(received: Map<string, string>, binary: string[]): Record<string, string> {
  const headers: Record<string, string> = {};
  for (const [name, value] of received) {
    if (name === "content-type" && value === "application/json") Object.defineProperty(headers, name, JSON_TYPE);
    else if (isUnlisted(name) || binary.includes(name)) Object.defineProperty(headers, name, unlistedProperty(name, value));
    else headers[name] = value;
  }
  return headers;
}

export function idOf(received: Map<string, string>): string | undefined {
  return ID_HEADERS.map((name) => received.get(name)).find(Boolean);
}
