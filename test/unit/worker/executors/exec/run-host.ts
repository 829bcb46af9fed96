import { RUN_OPTIONS } from '../../../../../src/model/task.ts';
import { systemClock } from '../../../../../src/shared/clock.ts';
import { silentLogger } from '../../../../../src/shared/logger.ts';
import { ExecExecutor } from '../../../../../src/worker/executors/exec/exec.ts';
import { chooseExecUser } from '../../../../../src/worker/executors/exec/exec-user.ts';
import type { Isolation } from '../../../../../src/worker/executors/exec/launcher.ts';
import { AttemptOutput } from '../../../../../src/worker/executors/output.ts';

export interface HostedRun {
  readonly argv: readonly string[];
  readonly env?: Record<string, string>;
  readonly cwd?: string;
}

/**
 * A stand-in for a worker process. Its arguments are the isolation, a user or '', and runs as JSON.
 * Prints the error or else the output of each run as JSON, or null if the isolation does not work.
 */
const [isolation, user, runs] = process.argv.slice(2) as [Isolation, string, string];
const executor = new ExecExecutor({
  nodeId: 'host',
  clock: systemClock,
  logger: silentLogger,
  isolation,
  user: user === '' ? null : chooseExecUser(user, false),
});
const works = await executor.isolation.then(Boolean, () => false);

const results: string[] = [];
for (const run of works ? (JSON.parse(runs) as HostedRun[]) : []) {
  const { result } = await executor.start(
    {
      taskId: 't',
      epoch: 1,
      attempt: 1,
      run: { type: 'exec', env: {}, cwd: null, ...run },
      ...RUN_OPTIONS,
    },
    { progress() {}, output: new AttemptOutput() },
  ).done;
  results.push(result.error ?? result.output);
}

executor.close();
process.stdout.write(JSON.stringify(works ? results : null));
