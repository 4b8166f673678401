const SIGNALS = ["SIGINT", "SIGTERM"] as const;
/** All workers share one listener, because Node warns about more than ten. */
const waiting = new Set<() => void>();

function forget(stop: () => void): void {
  waiting.delete(stop);
  if (waiting.size === 0) for (const name of SIGNALS) process.off(name, stopAll);
}

function stopAll(): void {
  for (const stop of waiting) {
    forget(stop); // so that a second signal ends the process
    stop();
  }
}

/** Calls stop when the signal aborts, or without one at SIGINT or SIGTERM. The result undoes that. */
export function onShutdown(signal: AbortSignal | undefined, stop: () => void): () => void {
  if (signal) {
    if (signal.aborted) stop();
    signal.addEventListener("abort", stop);
    return () => signal.removeEventListener("abort", stop);
  }
  if (waiting.size === 0) for (const name of SIGNALS) process.on(name, stopAll);
  waiting.add(stop);
  return () => forget(stop);
}
