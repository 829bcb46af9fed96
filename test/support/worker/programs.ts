/** Helpers for tests that run real programs. */

import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { ProgramOptions } from '../../../src/model/task.ts';
import { RUN_OPTIONS } from '../../../src/model/task.ts';
import type { Assignment } from '../../../src/protocol/schemas/workers.ts';
import { systemClock } from '../../../src/shared/clock.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import { ExecExecutor } from '../../../src/worker/executors/exec/exec.ts';
import type { Isolation } from '../../../src/worker/executors/exec/launcher.ts';
import type { RunningAttempt } from '../../../src/worker/executors/executor.ts';
import { AttemptOutput } from '../../../src/worker/executors/output.ts';
import type { Test } from '../exact-tap.ts';

/** A temporary directory that is deleted after the test. */
export function folder(t: Test): string {
  const path = mkdtempSync(join(tmpdir(), 'quorate-exec-'));
  t.teardown(() => rmSync(path, { recursive: true, force: true }));
  return path;
}

/** The content of a file, or '' if the file does not exist yet. */
export const written = (path: string): string =>
  existsSync(path) ? readFileSync(path, 'utf8') : '';

let marks = 0;
/**
 * A unique sleep duration that identifies a process. Process ids cannot, because they differ inside
 * a PID namespace.
 */
export const uniqueSleep = (): string => `86${process.pid}.${String(++marks).padStart(4, '0')}`;

/** The processes of this machine whose command line contains `text`, without zombies. */
export function processes(text: string): number[] {
  return readdirSync('/proc')
    .filter((name) => /^\d+$/.test(name))
    .map(Number)
    .filter((pid) => {
      try {
        return (
          readFileSync(`/proc/${pid}/cmdline`, 'utf8').replaceAll('\0', ' ').includes(text) &&
          isRunning(pid)
        );
      } catch {
        return false;
      }
    });
}

/** Whether the process is running. A zombie counts as dead. */
export const isRunning = (pid: number): boolean => {
  try {
    return !/^State:\s+[ZX]/m.test(readFileSync(`/proc/${pid}/status`, 'utf8'));
  } catch {
    return false;
  }
};

export interface Launched {
  readonly executor: ExecExecutor;
  start(
    argv: readonly string[],
    settings?: Partial<ProgramOptions> & { env?: Record<string, string>; cwd?: string },
    more?: Partial<Assignment>,
  ): RunningAttempt;
  sh(
    script: string,
    settings?: Partial<ProgramOptions>,
    more?: Partial<Assignment>,
  ): RunningAttempt;
}

/** An executor for programs that is closed after the test. */
export function launcher(t: Test, isolation: Isolation | null = null): Launched {
  const executor = new ExecExecutor({
    nodeId: 'node-9',
    clock: systemClock,
    logger: silentLogger,
    isolation,
  });
  t.teardown(() => executor.close());

  let epoch = 0;
  const start: Launched['start'] = (
    argv,
    {
      env = {},
      cwd = null,
      ...settings
    }: Partial<ProgramOptions> & { env?: Record<string, string>; cwd?: string | null } = {},
    more = {},
  ) => {
    const run = { type: 'exec', argv, env, cwd, ...settings } as const;
    return executor.start(
      {
        taskId: 'task-1',
        epoch: ++epoch,
        attempt: 1,
        run,
        ...RUN_OPTIONS,
        stopTimeout: 1000,
        ...more,
      },
      { progress() {}, output: new AttemptOutput() },
    );
  };

  return {
    executor,
    start,
    sh: (script, settings, more) => start(['bash', '-c', script], settings, more),
  };
}
