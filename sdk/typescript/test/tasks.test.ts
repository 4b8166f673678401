// This file is only compiled, by `npm run lint`. It fails if one of the mistakes is accepted.
import type { Fanfold, Job, Tasks, Transaction } from "../src/index.js";

interface Email {
  to: string;
  subject?: string;
}

export async function mistakes(tasks: Tasks, tx: Transaction): Promise<void> {
  const send = tasks.define<Email>("send", { queue: "q" });
  await send.handle(({ to }, job) => to.length + job.attempt).enqueue({ to: "ada" });
  // @ts-expect-error: a wrong type
  await send.enqueue({ to: 7 });
  // @ts-expect-error: a missing argument
  await send.using({ delay: 1 }).enqueue({});
  // @ts-expect-error: an unknown argument
  await send.enqueueTx(tx, { to: "ada", cc: "grace" });
  // @ts-expect-error: the handler needs more than the task promises
  send.handle((args: Required<Email>) => args);
  // @ts-expect-error: the type comes from parse
  tasks.define("parsed", { queue: "q", parse: (json) => ({ id: Number(json.id) }) }).prepare({ id: "7" });
  // @ts-expect-error: a task without a type has no arguments
  tasks.define("bare", { queue: "q" }).prepare({ id: 7 });
}

export async function results(tasks: Tasks): Promise<[string, number, string[]]> {
  const send = tasks.define<Email, { at: Date }>("send", { queue: "q" }).handle(async () => ({ at: new Date() }));
  const count = tasks.define<Email, number>("count", { queue: "q" });
  // @ts-expect-error: a wrong return type
  count.handle(() => "7");
  // @ts-expect-error: a Date arrives as a string
  (await send.fromRef("q:0:0").result()).at.getTime();
  const [sent, counted] = await tasks.enqueueBatch([send.prepare({ to: "ada" }), count.prepare({ to: "ada" })]);
  const many = await tasks.enqueueBatch([{ to: "ada" }].map(send.prepare));
  return [(await sent.result()).at, await counted.result(), await Promise.all(many.map(async (one) => (await one.result()).at))];
}

// Test doubles need neither `ref` nor `setResult`.
export const publish: Fanfold["publish"] = async () => ({ name: "q:0:0", duplicate: false });
export const handBuilt = (job: Omit<Job, "setResult">): Job => job;
