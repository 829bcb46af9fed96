/** Drains and closes all workers on these signals, unless the program handles them itself. */
const SIGNALS = ['SIGTERM', 'SIGINT'] as const;

interface Closable {
  close(options: { readonly drainTimeout: number }): Promise<void>;
}
const DRAIN_MS = 10_000;
const workers = new Set<Closable>();

/** Returns an undo function. A program with its own signal listener must call close() itself. */
export function closeOnSignals(worker: Closable): () => void {
  if (workers.size === 0)
    for (const signal of SIGNALS)
      if (process.listenerCount(signal) === 0) process.on(signal, onSignal);
  workers.add(worker);
  return () => {
    workers.delete(worker);
    if (workers.size === 0) for (const signal of SIGNALS) process.off(signal, onSignal);
  };
}

/** Closes the workers, then raises the signal again. A second signal exits immediately. */
function onSignal(signal: NodeJS.Signals): void {
  for (const item of SIGNALS) process.off(item, onSignal);
  void Promise.allSettled(
    [...workers].map((worker) => worker.close({ drainTimeout: DRAIN_MS })),
  ).then(() => {
    process.kill(process.pid, signal);
  });
}
