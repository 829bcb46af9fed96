/** A pool of real processes. The worker's clock moves only when a test moves it. */
import { mkdirSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { formatErrorChain } from '../../../src/model/tasks/error-text.ts';
import type { Assignment } from '../../../src/protocol/schemas/workers.ts';
import type { Logger } from '../../../src/shared/logger.ts';
import { decodeValue, encodeValue } from '../../../src/shared/payload.ts';
import { createHandlers } from '../../../src/worker/create-handlers.ts';
import type { ProcessPool } from '../../../src/worker/executors/handler/processes/pool.ts';
import { AttemptOutput } from '../../../src/worker/executors/output.ts';
import type { HandlerOptions } from '../../../src/worker/options.ts';
import { NO_ATTEMPT_RESOURCES } from '../../../src/worker/resources/attempt-resources.ts';
import { temporary } from '../e2e/cluster.ts';
import type { Test } from '../exact-tap.ts';
import { ManualClock } from '../manual-clock.ts';
import { PYTHON } from '../python.ts';
import { waitFor } from '../wait.ts';
import { assignment } from './helpers.ts';

/** `evaluate` runs its input as the body of a handler. */
export const TASKS = `import os, sys, time
from quorate import *
@handler
def echo(input, context): return input
@handler
def evaluate(input, context):
    kind = "async " if "await " in input else ""
    exec(compile(kind + "def body(context):\\n " + input.replace("\\n", "\\n "), __file__, "exec"), globals())
    return body(context)
def double(n): return 2 * n
`;

/**
 * Writes `files`, and starts a pool for the first of them. `start` begins an attempt, `run` also
 * waits for its outcome, and `value` returns its result or throws its error.
 */
export function open(
  t: Test,
  options: HandlerOptions = {},
  files: Record<string, string> = { 'tasks.py': TASKS },
) {
  const folder = temporary(t);
  for (const [name, text] of Object.entries(files)) {
    mkdirSync(dirname(join(folder, name)), { recursive: true });
    writeFileSync(join(folder, name), text, { mode: 0o755 });
  }
  const file = join(folder, Object.keys(files)[0] as string);

  const clock = new ManualClock();
  const errors: Record<string, unknown>[] = [];
  const lines: string[] = [];
  const logger: Logger = {
    log: (level, text, fields = {}) =>
      void (level === 'error' ? errors.push(fields) : lines.push(text)),
    child: () => logger,
  };
  const handlerOptions = {
    handlers: pathToFileURL(file),
    processes: 1,
    python: PYTHON,
    ...options,
  };
  const pool = createHandlers(handlerOptions, clock, logger).handler as ProcessPool;
  t.teardown(() => pool.close());

  let epoch = 0;
  const start = async (
    input: unknown,
    name = 'evaluate',
    secrets = {},
    fields: Partial<Assignment> = {},
  ) => {
    await pool.handlers;
    const payload = encodeValue(input) as string;
    const assigned: Assignment = {
      ...assignment(++epoch),
      run: { type: 'handler', name, input: null, payload },
      ...fields,
    };
    const reservation = pool.reserve(assigned);
    const refusal = await reservation.ready;
    if (refusal !== null) throw new Error(refusal);

    const progress: unknown[][] = [];
    const attempt = reservation.start(
      assigned,
      { progress: (...values) => progress.push(values), output: new AttemptOutput() },
      { ...NO_ATTEMPT_RESOURCES, secrets },
    );
    void attempt.done.then(reservation.release);
    return { attempt, progress, untilProgress: () => waitFor('progress', () => progress[0]) };
  };

  const run = async (input: unknown, name?: string, secrets = {}) =>
    (await start(input, name, secrets)).attempt.done;
  const value = async (input: unknown, name?: string) => {
    const { state, result } = await run(input, name);
    if (state !== 'succeeded') throw new Error(formatErrorChain(result) + result.output);
    return decodeValue(result.payload ?? 'null');
  };
  const getPid = () => value('return os.getpid()') as Promise<number>;
  return { pool, file, clock, errors, lines, start, run, value, getPid };
}
