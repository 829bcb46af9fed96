/**
 * A stand-in for a worker process. Runs each argument after the first as a shell script, prints
 * which have ended, and stays until it is killed.
 */

import { RUN_OPTIONS } from '../../../../../src/model/task.ts';
import { systemClock } from '../../../../../src/shared/clock.ts';
import { silentLogger } from '../../../../../src/shared/logger.ts';
import { ExecExecutor } from '../../../../../src/worker/executors/exec/exec.ts';
import type { Isolation } from '../../../../../src/worker/executors/exec/launcher.ts';
import { AttemptOutput } from '../../../../../src/worker/executors/output.ts';

const [isolation, ...scripts] = process.argv.slice(2) as [Isolation, ...string[]];
const executor = new ExecExecutor({
  nodeId: 'host',
  clock: systemClock,
  logger: silentLogger,
  isolation,
});

for (const [index, script] of scripts.entries()) {
  const run = { type: 'exec', argv: ['bash', '-c', script], env: {}, cwd: null } as const;
  const attempt = executor.start(
    {
      taskId: `task-${index}`,
      epoch: index + 1,
      attempt: 1,
      run,
      ...RUN_OPTIONS,
      stopTimeout: 1000,
    },
    { progress() {}, output: new AttemptOutput() },
  );
  void attempt.done.then(() => process.stdout.write(`ended ${index}\n`));
}

setInterval(() => {}, 1 << 30);
