/** Prints the MiB that `TaskLogs` holds after several kinds of attempts. Needs --expose-gc. */
import { AsyncLocalStorage } from 'node:async_hooks';
import type { Assignment } from '../../../src/protocol/schemas/workers.ts';
import { systemClock } from '../../../src/shared/clock.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import { TaskLogs } from '../../../src/worker/tasks/logs.ts';

const context = new AsyncLocalStorage();
const LINE = Buffer.from('x\n');
const keptAlive: TaskLogs[] = [];

function readMiB(): number {
  // The second collection waits until the buffers of the first are freed.
  gc?.();
  gc?.();
  const { heapUsed, external } = process.memoryUsage();
  return (heapUsed + external) / 2 ** 20;
}

function measure(attempts: number, inputBytes: number, lines: number): number {
  const logs = new TaskLogs(systemClock, silentLogger);
  logs.storeIn(process.argv[2] as string);
  keptAlive.push(logs);
  const before = readMiB();

  for (let epoch = 1; epoch <= attempts; epoch++) {
    const run = { type: 'handler', input: Buffer.allocUnsafe(inputBytes) };
    const assignment = { taskId: 'a', epoch, logRetention: 0, run } as unknown as Assignment;
    const output = logs.begin(assignment);
    context.run(assignment, () => {
      for (let line = 0; line < lines; line++) output.write(line % 2 ? 'stderr' : 'stdout', LINE);
    });
    logs.end(assignment);
  }

  logs.close();
  return readMiB() - before;
}

process.stdout.write(
  JSON.stringify({
    'large inputs': measure(600, 100_000, 1),
    'inputs in the buffer pool': measure(8000, 3000, 1),
    'alternating streams': measure(400, 0, 2000),
  }),
);
