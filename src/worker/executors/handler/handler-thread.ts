/**
 * The code of a handler thread (threads.ts). It runs the handlers of one module, one attempt at a
 * time.
 */
import { parentPort, workerData } from 'node:worker_threads';
import { systemClock } from '../../../clock.js';
import type { Logger } from '../../../logger.js';
import type { Assignment } from '../../../protocol/worker-schemas.js';
import type { RunningAttempt } from '../executor.js';
import { createHandlerExecutor, loadHandlers } from './handler.js';
import type { OutputStream } from '../exec/launcher.js';
import { AttemptOutput } from '../output.js';
import { describeThrown } from '../errors.js';
import { responsible } from './code-owner.js';
import type { ThreadOrder, ThreadWord } from './threads.js';

/**
 * The main thread enforces the limits by ending this thread. This is the longest timer of Node.js.
 */
const NO_LIMIT_MS = 2 ** 31 - 1;

const tell = (word: ThreadWord): void => parentPort?.postMessage(word);
const logger: Logger = {
  log: (level, message, fields) => tell({ type: 'log', level, message, fields }),
  child: () => logger,
};
/** Sends output to the main thread, which keeps it. */
class ForwardedOutput extends AttemptOutput {
  override write(stream: OutputStream, chunk: Uint8Array): void {
    // Copied, because a small Buffer is a view of a larger one, and all of that would be sent.
    tell({ type: 'output', stream, chunk: new Uint8Array(chunk) });
  }
}
/**
 * The current attempt. `assignment` is set first, because the first lines of a handler can already
 * end the thread.
 */
let assignment: Assignment | null = null;
let running: RunningAttempt | null = null;

try {
  const handlers = await loadHandlers(new URL(workerData as string));
  const executor = createHandlerExecutor({
    handlers,
    clock: systemClock,
    logger,
    maxBlockMs: NO_LIMIT_MS,
  });
  parentPort?.on('message', (order: ThreadOrder) => {
    if (order.type === 'stop') {
      running?.stop(order.reason, NO_LIMIT_MS);
      return;
    }
    assignment = order.assignment;
    const hooks = {
      progress: (fraction: number | null, message: string | null) =>
        tell({ type: 'progress', fraction, message }),
      output: new ForwardedOutput(),
    };
    running = executor.start(assignment, hooks, order.given);
    void running.done.then((end) => {
      assignment = running = null;
      tell({ type: 'end', end });
    });
  });
  tell({ type: 'ready', handlers: Object.keys(handlers) });
} catch (error) {
  tell({ type: 'broken', error: (error as Error).message, epoch: null });
}

process.on('uncaughtException', (error) => {
  const attempt = responsible();
  if (attempt !== null) attempt.threwAside(error);
  // Node.js lost track of the async context, but only one attempt runs here.
  else tell({ type: 'broken', error: describeThrown(error), epoch: assignment?.epoch ?? null });
});

process.prependListener('exit', (code) => {
  const how = new Error(
    `the handler called process.exit(${code}), which ends its thread: return or throw instead`,
  );
  // The stack then begins where the handler made the call.
  Error.captureStackTrace(how, process.exit);
  tell({
    type: 'broken',
    error: describeThrown(how),
    epoch: (responsible() ?? assignment)?.epoch ?? null,
  });
});
