/**
 * A worker process that runs one program under limits, for a test that kills it. The arguments are
 * its memory and CPU control groups.
 */
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { RUN_OPTIONS } from '../../../../../src/model/task.ts';
import { systemClock } from '../../../../../src/shared/clock.ts';
import { silentLogger } from '../../../../../src/shared/logger.ts';
import { ExecExecutor } from '../../../../../src/worker/executors/exec/exec.ts';
import { CgroupLimits } from '../../../../../src/worker/executors/exec/limits.ts';
import { AttemptOutput } from '../../../../../src/worker/executors/output.ts';

const [memory, cpu] = process.argv
  .slice(2)
  .map((directory) => ({ version: 1, mount: directory, directory }) as const);
if (memory === undefined || cpu === undefined) throw new Error('two directories are needed');

const executor = new ExecExecutor({
  nodeId: 'n',
  clock: systemClock,
  logger: silentLogger,
  limits: new CgroupLimits(systemClock, { cgroups: { memory, cpu, pids: null } }),
});

const run = {
  type: 'exec',
  argv: ['sh', '-c', 'trap "" TERM; sleep 1 & wait; sleep 1'],
  env: {},
  cwd: null,
} as const;
const resources = { cpuMillis: 500, memoryMiB: 32, slots: 1 };
executor.start(
  { taskId: 't', epoch: 1, attempt: 1, run, ...RUN_OPTIONS, stopTimeout: 1000, resources },
  { progress() {}, output: new AttemptOutput() },
);

// Tell the test once the program has entered its control group.
const poll = setInterval(() => {
  const group = readdirSync(memory.directory, { recursive: true, encoding: 'utf8' }).find((name) =>
    /attempt-[\d-]+$/.test(name),
  );
  if (
    group === undefined ||
    readFileSync(join(memory.directory, group, 'cgroup.procs'), 'utf8') === ''
  )
    return;
  console.log('runs');
  clearInterval(poll);
}, 10);
