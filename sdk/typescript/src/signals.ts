const SIGNALS = ["SIGINT", "SIGTERM"] as const;
/** A signal to a process group arrives twice if a parent, such as npm, also passes it on. */
const ECHO_MS = 1000;
/** All workers share one listener, because Node warns about more than ten. */
const workers = new Set<(cause: string) => void>();
let received: NodeJS.Signals | undefined;
let echoing = false;

function unlisten(): void {
  for (const name of SIGNALS) process.off(name, onSignal);
}

/** The listener stays during a shutdown: packages such as signal-exit end the process if theirs is the only one. */
function unlistenIfIdle(): void {
  if (workers.size === 0 && !echoing) unlisten();
}

function onSignal(name: NodeJS.Signals): void {
  if (echoing) return;
  if (received) {
    unlisten();
    process.kill(process.pid, name);
    return;
  }
  received = name;
  echoing = true;
  const endEcho = () => {
    echoing = false;
    unlistenIfIdle();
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
  else if (workers.size === 0) for (const name of SIGNALS) process.on(name, onSignal);
  workers.add(stop);
  return () => {
    workers.delete(stop);
    unlistenIfIdle();
  };
}
