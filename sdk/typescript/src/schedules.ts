// Schedules, as the HTTP API takes and returns them.
import { checkOptions, refuseUnknown } from "./errors.js";
import { contentOf, headerList, type Encode, type PublishOptions } from "./message.js";
import { duration, encodeName } from "./wire.js";

/** Give either `cron` or `every`. An option that is left out returns to its default. */
export interface ScheduleOptions<T = any> extends Pick<PublishOptions<T>, "key" | "headers" | "encode"> {
  /** Minute, hour, day, month and weekday, such as "30 2 * * *". */
  cron?: string | undefined;
  /** The time zone of `cron`, such as "Europe/Berlin". The default is UTC. */
  zone?: string | undefined;
  /** The interval in milliseconds. It must be a whole number of seconds. */
  every?: number | undefined;
  /** Which ticks get a job after an outage. The default is "latest". */
  missed?: "latest" | "none" | "all" | undefined;
  /** The limit for `missed: "all"`. The default is 100. */
  maxMissed?: number | undefined;
  /** With "skip", a tick gets no job while the previous job is unfinished. The default is "allow". */
  overlap?: "allow" | "skip" | undefined;
}

/** A schedule and its state. */
export interface Schedule {
  name: string;
  topic: string;
  cron: string | undefined;
  zone: string | undefined;
  /** In milliseconds. */
  every: number | undefined;
  state: "active" | "waiting" | "paused" | "held" | "failing" | "unknown" | "deleted";
  /** Why the schedule is waiting, held, failing or unknown. */
  problem: string | undefined;
  /** The next ticks. */
  next: Date[];
  /** The name of the job that it has published last. */
  lastJob: string | undefined;
}

export interface ShownSchedule extends Omit<Schedule, "every" | "next" | "lastJob"> {
  every?: string;
  next?: string[];
  last_job?: string;
  warning?: string;
}

export function schedulePath(name: string, action = ""): string {
  return `/v1/schedules/${encodeName("schedule", name)}${action}`;
}

/** The job gets no trace context, which would change the schedule each time it is declared. */
export function encodeSchedule(topic: string, data: unknown, options: ScheduleOptions, clientEncode: Encode | undefined): string {
  const { cron, zone, every, missed, maxMissed, overlap, key, headers, encode, ...rest } = checkOptions(options);
  refuseUnknown(rest);
  const [value, all] = contentOf({ data, key, headers, encode }, { encode: clientEncode });
  const message = { key, headers: headerList(all), ...value };
  return JSON.stringify({ topic, cron, zone, every: duration("every", every), missed, max_missed: maxMissed, overlap, message });
}

const UNIT_MS: Record<string, number> = { ms: 1, s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000, w: 604_800_000 };

function millisOf(text: string): number {
  return [...text.matchAll(/([\d.]+)(ms|[smhdw])/g)].reduce((sum, [, number, unit]) => sum + Number(number) * UNIT_MS[unit!]!, 0);
}

export function scheduleOf(shown: ShownSchedule): Schedule {
  const { name, topic, cron, zone, state, problem } = shown;
  const every = shown.every === undefined ? undefined : millisOf(shown.every);
  const next = (shown.next ?? []).map((tick) => new Date(tick));
  return { name, topic, cron, zone, every, state, problem, next, lastJob: shown.last_job };
}
