const SIGNALS = ["SIGINT", "SIGTERM"] as const;
/** A signal to a process group arrives twice if a parent, such as npm, also passes it on. */
const ECHO_MS = 1000;
/** All workers share one listener, because Node warns about more than ten. */
const workers = new Set<(cause: string) => void>();
let received: NodeJS.Signals | undefined;
let echoing = false;
/** How many listeners were left after the first signal. Those of `process.once` are gone by then. */
let listeners = 0;
/** The signal with which the program wants to end, once the workers have ended. */
let deferred: NodeJS.Signals | undefined;

function listen(): void {
  for (const name of SIGNALS) process.on(name, onSignal);
}

function unlisten(): void {
  for (const name of SIGNALS) process.off(name, onSignal);
}

function raise(name: NodeJS.Signals): void {
  unlisten();
  process.kill(process.pid, name);
}

/** The listener stays during a shutdown: packages such as signal-exit end the process if theirs is the only one. */
function finishIfIdle(): void {
  if (workers.size > 0 || echoing) return;
  unlisten();
  // The code after subscribe gets a moment, and a process that has nothing left to do ends by itself.
  if (deferred) setTimeout(raise, ECHO_MS, deferred).unref();
  deferred = undefined;
}

function onSignal(name: NodeJS.Signals): void {
  // To end the process after its own cleanup, a framework such as NestJS removes its listener and raises the signal again.
  if (name === received && !deferred && process.listenerCount(name) < listeners) {
    deferred = name;
    return;
  }
  if (echoing) return;
  if (received) return raise(name);
  process.nextTick(() => (listeners = process.listenerCount(name)));
  received = name;
  echoing = true;
  const endEcho = () => {
    echoing = false;
    finishIfIdle();
  };
  setTimeout(() => setImmediate(endEcho), ECHO_MS).unref(); // an echo that waits behind blocking code is read first
  for (const stop of workers) stop(name);
}

/** Calls stop when the signal aborts, or without one at SIGINT or SIGTERM, also an earlier one. The result undoes that. */
export function onShutdown(signal: AbortSignal | undefined, stop: (cause: string) => void): () => void {
  if (signal) {
    const abort = () => stop("its signal");
    if (signal.aborted) abort();
    signal.addEventListener("abort", abort);
    return () => signal.removeEventListener("abort", abort);
  }
  if (received) stop(`an earlier ${received}`);
  else if (workers.size === 0) listen();
  workers.add(stop);
  return () => {
    workers.delete(stop);
    finishIfIdle();
  };
}
