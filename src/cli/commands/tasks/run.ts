import { constants } from 'node:os';
import type { Command } from 'commander';
import { uuidv7 } from '../../lib/ids.js';
import type { Client } from '../../../client/client.js';
import { pause } from '../../../client/retry.js';
import { systemClock, type Timer } from '../../../clock.js';
import { QuorateError } from '../../../protocol/errors.js';
import type { TaskView } from '../../../protocol/schemas.js';
import { type ClusterFlags, clusterVerb, withClient } from '../../lib/command.js';
import { progressText } from '../../lib/describe.js';
import { EXIT, ExitWith, errorLine } from '../../lib/exit.js';
import { duration, note, outliveOutput, paint, printJson } from '../../lib/output.js';
import { addTaskOptions, type TaskFlags, taskRequest } from '../../lib/task-flags.js';
import { printLog } from './logs.js';
import { firstLine } from '../../lib/text.js';

interface Flags extends ClusterFlags, TaskFlags {
  quiet?: boolean;
}

/**
 * A person who watches a command fail does not expect it to run again, so there are more attempts
 * only on request.
 */
const ATTEMPTS = 1;
/**
 * The interval at which the state of the task is polled grows from the first value to the second.
 * Milliseconds.
 */
const POLL_MS_MIN = 100;
const POLL_MS_MAX = 1000;
/** After Ctrl-C: how long to wait for the end of the task, beyond its own grace. */
const CANCEL_EXTRA_MS = 5000;

export const command = (): Command =>
  addTaskOptions(
    clusterVerb(
      'run',
      'Submit a task, print its output while it runs (or the JSON value of a handler), and exit with its code.',
    ),
  )
    .argument('[command...]', 'the command and its arguments, best after --')
    .option('-q, --quiet', 'nothing on stderr but errors')
    .passThroughOptions()
    .addHelpText(
      'after',
      '\nCtrl-C cancels the task; a second one exits at once.\nExample: quorate run --timeout 1m -- sha256sum /etc/hostname',
    )
    .action(async (argv: string[], flags: Flags) => {
      const request = taskRequest(
        { ...flags, attempts: flags.attempts ?? String(ATTEMPTS) },
        argv,
        uuidv7,
        'run',
      );
      outliveOutput(`'quorate logs ${request.id}' shows what it printed`, 'own');
      let taken = false;
      const onTaken = (): void => {
        taken = true;
      };
      const code = await withClient(flags, (client) =>
        runTask(client, request, flags, onTaken),
      ).catch((error: unknown) => {
        if (
          !(error instanceof QuorateError) ||
          !['noLeader', 'outcomeUnknown', 'shuttingDown', 'overloaded'].includes(error.code)
        )
          throw error;
        note(errorLine(error));
        // outcomeUnknown means that the submit may have arrived.
        if (taken || error.code === 'outcomeUnknown')
          note(
            `task ${request.id} may still run: 'quorate tasks ${request.id}' shows it. It is safe to repeat this command with --id ${request.id}`,
          );
        else note(`task ${request.id} was not submitted`);
        throw new ExitWith(EXIT.lost);
      });
      if (code !== 0) throw new ExitWith(code);
    });

/**
 * Prints the output of the task while it runs. A failure here changes neither the task nor the exit
 * code.
 */
async function followLog(
  client: Client,
  { id: taskId, run }: ReturnType<typeof taskRequest>,
  signal: AbortSignal,
): Promise<void> {
  try {
    const pieces = client.logs(taskId, { follow: true, after: { epoch: 0, from: 0 }, signal });
    // stdout is for the value of a handler.
    await printLog(taskId, pieces, run.type === 'handler' ? 'stderr' : null);
  } catch (error) {
    if (!signal.aborted)
      note(`${errorLine(error)}; 'quorate logs ${taskId}' shows what it printed`);
  }
}

async function runTask(
  client: Client,
  request: ReturnType<typeof taskRequest>,
  flags: Flags,
  onTaken: () => void,
): Promise<number> {
  const say = (line: string): void => {
    if (flags.quiet !== true && flags.json !== true) note(paint(process.stderr, 'dim', line));
  };
  const leaving = cancelOnSignal(client, request.id, say);
  try {
    const submitted = await Promise.race([client.submit(request), leaving.left]);
    onTaken();
    say(`${request.id} ${submitted.existing ? 'was submitted before' : 'submitted'}`);
    leaving.exists();
    const ended = client.waitFor(request.id, { signal: leaving.gone });
    void printStates(client, request.id, ended, say);
    const printed = flags.json === true ? null : followLog(client, request, leaving.gone);
    const task = await ended;
    await printed;
    if (flags.json === true) printJson(task);
    else if (
      (task.run as { readonly type: string }).type === 'handler' &&
      task.state === 'succeeded'
    )
      printJson(task.result?.value ?? null);
    const code = exitCodeOfTask(task);
    // A program that exits with a code has printed the reason itself. Other failures must be
    // reported here.
    if (
      flags.quiet === true &&
      flags.json !== true &&
      task.state === 'failed' &&
      !endedByItself(task)
    )
      note(`${task.id} failed: ${failure(task)}`);
    say(
      `${task.id} ${task.state}${task.state === 'failed' ? ` (${failure(task)})` : ''} after ${duration((task.finishedAt ?? task.submittedAt) - task.submittedAt)}`,
    );
    return code;
  } catch (error) {
    if (!leaving.gone.aborted) throw error;
    note(
      `left before task ${request.id} was finished: 'quorate tasks ${request.id}' shows it, 'quorate cancel ${request.id}' stops it`,
    );
    return EXIT.cancelled;
  } finally {
    leaving.stop();
  }
}

interface Leaving {
  /** Aborted when the command must end without waiting for the task. */
  readonly gone: AbortSignal;
  /** Rejects when `gone` is aborted. */
  readonly left: Promise<never>;
  /** Call it when the task is submitted, and can be cancelled. */
  exists(): void;
  stop(): void;
}

/**
 * The first signal cancels the task as soon as it is submitted, and waits for its end. A second
 * signal, or a task that does not end, ends the command.
 */
function cancelOnSignal(client: Client, taskId: string, say: (line: string) => void): Leaving {
  const gone = new AbortController();
  let asked = false;
  let submitted = false;
  let over = false;
  let patience: Timer | null = null;
  const cancel = (): void => {
    client.cancel(taskId, 'cancelled from the command line').then(
      (task) => {
        if (!over) patience = systemClock.after(task.stopTimeout + CANCEL_EXTRA_MS, () => gone.abort());
      },
      (error: unknown) => {
        // The task has finished. waitFor() has returned, or soon will.
        if (over || (error instanceof QuorateError && error.code === 'taskFinished')) return;
        note(errorLine(error));
        gone.abort();
      },
    );
  };
  const onSignal = (): void => {
    if (asked) {
      gone.abort();
      return;
    }
    asked = true;
    say(`cancelling ${taskId} (Ctrl-C again to leave at once)`);
    if (submitted) cancel();
  };
  process.on('SIGINT', onSignal).on('SIGTERM', onSignal);
  const left = new Promise<never>((_, reject) => {
    gone.signal.addEventListener('abort', () => reject(gone.signal.reason));
  });
  left.catch(() => {});
  return {
    gone: gone.signal,
    left,
    exists: () => {
      submitted = true;
      if (asked) cancel();
    },
    stop: () => {
      over = true;
      // The timer would keep the process alive.
      patience?.cancel();
      process.off('SIGINT', onSignal).off('SIGTERM', onSignal);
    },
  };
}

/**
 * Prints each change of the task's state until `ended` settles. Ignores errors, for example during
 * a failover.
 */
async function printStates(
  client: Client,
  taskId: string,
  ended: Promise<unknown>,
  say: (line: string) => void,
): Promise<void> {
  const over = new AbortController();
  const end = (): void => over.abort();
  ended.then(end, end);
  let last = '';
  for (let waitMs = POLL_MS_MIN; ; waitMs = Math.min(waitMs * 1.5, POLL_MS_MAX)) {
    await pause(systemClock, waitMs, over.signal);
    if (over.signal.aborted) return;
    const task = await client.getTask(taskId).catch(() => null);
    if (over.signal.aborted) return;
    const line = task === null || task.finishedAt !== null ? last : situation(task);
    if (task !== null && line !== last) {
      const why = line === waiting(task.id) ? await missingEverywhere(client, task) : null;
      if (over.signal.aborted) return;
      say(why ?? line);
    }
    last = line;
  }
}

const waiting = (taskId: string): string =>
  `${taskId} pending; 'quorate explain ${taskId}' shows why`;

/**
 * Returns which requirement of the task no worker meets, or null if some worker meets all, or if it
 * is not known now.
 */
async function missingEverywhere(
  client: Client,
  { id, run, devices, secrets }: TaskView,
): Promise<string | null> {
  const { type, name } = run as { readonly type: string; readonly name?: string };
  const wanted = Object.entries(devices).map(([kind, count]) => `${count} ${kind}`);
  if (type === 'exec' && wanted.length === 0 && secrets.length === 0) return null;
  const nodes = (await client.explain(id).catch(() => null))?.nodes ?? [];
  const nobodyHas = (missing: string): boolean =>
    nodes.length > 0 && nodes.every(({ reasons }) => reasons.some(({ code }) => code === missing));
  if (nobodyHas('handlerMissing'))
    return `${id} pending: no worker has the handler ${name}; start one that has it`;
  if (nobodyHas('noContainers'))
    return `${id} pending: no worker runs containers; start one on a machine with Docker or Podman: quorate worker --allow container`;
  if (nobodyHas('secretMissing'))
    return `${id} pending: no worker has the secret ${secrets.join(' and ')}; put it into the --secrets directory of one`;
  if (nobodyHas('devicesInsufficient'))
    return `${id} pending: no worker offers ${wanted.join(' and ')}; start one that does: quorate worker --device`;
  return null;
}

export function situation(task: TaskView): string {
  const where = `on ${task.nodeId ?? '?'} (attempt ${task.attempt} of ${task.maxAttempts}, epoch ${task.epoch})`;
  if (task.state === 'assigned') return `${task.id} assigned ${where}`;
  if (task.state === 'running')
    return `${task.id} running ${where}${task.progress === null ? '' : ` ${progressText(task.progress)}`}`;
  const before = task.attempts.at(-1);
  if (before === undefined || before.outcome === null) return waiting(task.id);
  return `${task.id} pending again: attempt ${before.attempt} ended as ${before.outcome}${before.reason === null ? '' : ` (${firstLine(before.reason)})`}`;
}

/** The reason in a few words. `quorate tasks ID` has the whole stack of a handler. */
export function failure(task: TaskView): string {
  const result = task.result;
  const last = task.attempts.at(-1);
  if (last?.outcome === 'timedOut') return `timed out after ${duration(task.timeout)}`;
  if (result === null) return firstLine(last?.reason ?? last?.outcome ?? 'no result');
  if (result.signal !== null && result.errors.length === 0) return `ended by ${result.signal}`;
  if (result.error !== null) return firstLine(result.error);
  return `exit code ${result.exitCode ?? '?'}`;
}

const endedByItself = ({ result }: TaskView): boolean =>
  result !== null &&
  result.exitCode !== null &&
  result.error === `exited with code ${result.exitCode}`;

/** The exit code that a shell would have for this task. */
export function exitCodeOfTask(task: TaskView): number {
  if (task.state === 'cancelled') return EXIT.cancelled;
  if (task.attempts.at(-1)?.outcome === 'timedOut') return EXIT.timedOut;
  const { exitCode = null, signal = null } = task.result ?? {};
  if (task.state === 'succeeded') return exitCode ?? EXIT.ok;
  if (signal !== null) return 128 + (constants.signals[signal as NodeJS.Signals] ?? 0);
  return exitCode === null || exitCode <= 0 ? EXIT.failed : exitCode;
}
