/**
 * Serves the log of a task, which is the output of all its attempts in order.
 *
 * Suppose that a task has failed under epoch 7, and now runs under epoch 12. A reader's position is
 * an epoch and a byte offset. At the end of epoch 7, the position becomes `{ epoch: 8, from: 0 }`,
 * which means the first attempt from epoch 8 on. The reader then gets the output of epoch 12, and
 * waits for more until the task has finished.
 *
 * A handler that is suspended continues the same attempt under a new epoch. Each such part is
 * called a run, and is read like an attempt of its own. log-chunks.ts finds the output of a single
 * epoch.
 */

import { decodeOutput } from '../../../../client/tasks/output.ts';
import { taskId } from '../../../../model/ids.ts';
import { type AttemptLog, FINISHED, type Task } from '../../../../model/task.ts';
import type { LogOffset, LogPage } from '../../../../protocol/schemas/logs.ts';
import { stoppingError } from '../../../replica/errors.ts';
import { tooManyCalls } from '../../../shared/errors.ts';
import { requireDuration } from '../../../tasks/options.ts';
import { type CallContext, implement } from '../../api.ts';
import type { HandlersOptions } from '../options.ts';
import { findVisibleTask, requireTask, untilConsistent } from '../read-consistency.ts';
import {
  type Chunk,
  END_OF_OUTPUT,
  emptyChunk,
  endOf,
  getStoredLogs,
  type LoggedAttempt,
  type ReadContext,
  readChunk,
} from './log-chunks.ts';

/** Each reader can have 64 KiB in memory. http/log-pages.ts limits the larger pages. */
const MAX_READERS = 500;
/** A worker that does not know the attempt yet is asked again after this long. */
const RETRY_MS = 1000;
/** The epoch with which a reader asks for the first attempt, whatever its real epoch is. */
const FIRST_EPOCH = 0;
const LAST_BYTE = -1;

export function logHandlers(options: HandlersOptions) {
  const { replica } = options;
  let readers = 0;

  return implement({
    getLog: async ({ params: { id }, query }, context) => {
      if (readers >= MAX_READERS)
        throw tooManyCalls(
          `this manager has ${MAX_READERS} readers of logs already: ask another one`,
        );

      readers += 1;
      try {
        await untilConsistent(replica, query.consistency);

        const { since, from = 0 } = query;
        const { forwarded, signal, caller = null, maxLogBytes } = context;
        const reader = { forwarded, signal, caller, since, maxLogBytes };
        const waitMs = requireDuration('wait', query.wait);
        const readFrom = (start: LogOffset) => readPage(options, id, start, waitMs, reader);

        if (query.epoch !== undefined) return await readFrom({ epoch: query.epoch, from });
        const searchesAllAttempts = since !== undefined && from === 0;
        if (searchesAllAttempts) return await readFrom({ epoch: FIRST_EPOCH, from });

        const task = await loadTask(options, id, { epoch: FIRST_EPOCH, from: 0 }, context);
        const start = await findStart(options, task, from, context);
        return await readFrom(start);
      } finally {
        readers -= 1;
      }
    },
  });
}

/** Returns the first output from `start` on, or an empty page if none appears within `waitMs`. */
async function readPage(
  options: HandlersOptions,
  id: string,
  start: LogOffset,
  waitMs: number,
  context: ReadContext,
): Promise<LogPage> {
  const { replica, clock } = options;
  const deadline = clock.nowMs() + waitMs;
  const remainingMs = (): number =>
    context.signal.aborted ? 0 : Math.max(0, deadline - clock.nowMs());

  let position = start;
  for (;;) {
    const task = await loadTask(options, id, position, context);
    const logs = getStoredLogs(options, task);
    const attempt = findAttempt(task, logs, position.epoch);

    if (attempt === undefined) {
      if (FINISHED.has(task.status.state)) return toPage(task, null, END_OF_OUTPUT, null);
      position = { epoch: position.epoch, from: 0 };
    } else {
      const from = attempt.epoch === position.epoch ? position.from : 0;
      // The reader has measured the link to this attempt's node only if it has read a page from there.
      const reader = from > 0 ? context : { ...context, maxLogBytes: undefined };
      const chunk = await readChunk(options, task, attempt, from, remainingMs(), reader);
      const next = getNextPosition(task, attempt, chunk);

      const hasOutput = chunk.written.output !== '' || chunk.written.outputBytes !== undefined;
      const hasNews = hasOutput || chunk.missing !== null;
      if (hasNews || next === null) {
        const page = toPage(task, attempt, chunk, next);
        return continuesEarlierRun(logs, attempt) ? { ...page, continues: true } : page;
      }

      position = next;
      const isAttemptExhausted = chunk.to === null;
      if (isAttemptExhausted) continue;
    }

    const leftMs = remainingMs();
    if (leftMs === 0) return toPage(task, attempt ?? null, emptyChunk(position.from), position);
    await replica.waiters.attempts.wait(taskId(id), Math.min(leftMs, RETRY_MS), context.signal);
  }
}

/** Reads the local state, unless the reader has seen a later attempt on another manager. */
async function loadTask(
  { replica }: HandlersOptions,
  id: string,
  { epoch, from }: LogOffset,
  { caller }: CallContext,
): Promise<Task> {
  if (replica.isStopping) throw stoppingError();

  const local = findVisibleTask(replica, id, caller);
  if (local !== null) {
    // With `from` at 0, a higher epoch only means that the reader waits for the next attempt.
    const isReaderAhead = from > 0 && epoch > local.status.epoch;
    if (!isReaderAhead && !replica.isReplacing) return local;
  }

  await replica.read();
  return requireTask(replica, id, caller);
}

/** Where the reader continues after the chunk, or null if the log is complete. */
function getNextPosition(
  { status }: Task,
  { epoch }: LoggedAttempt,
  chunk: Chunk,
): LogOffset | null {
  if (chunk.to !== null) return { epoch, from: chunk.to };
  const isLastAttempt = FINISHED.has(status.state) && epoch === status.epoch;
  return isLastAttempt ? null : { epoch: epoch + 1, from: 0 };
}

const continuesEarlierRun = (logs: readonly AttemptLog[], { epoch, attempt }: LoggedAttempt) =>
  logs.findLast((log) => log.epoch < epoch)?.attempt === attempt;

/** The first attempt from `minEpoch` on that may have output. */
function findAttempt(
  { status }: Task,
  logs: readonly AttemptLog[],
  minEpoch: number,
): LoggedAttempt | undefined {
  const log = logs.find(({ epoch }) => epoch >= minEpoch);
  // A suspended attempt without a log has written nothing, so its node is not needed.
  const attempt = status.attempts.find(
    ({ epoch, outcome }) => epoch >= minEpoch && outcome !== 'suspended',
  );

  if (log === undefined) return attempt;
  if (attempt !== undefined && attempt.epoch < log.epoch) return attempt;
  // A stored log belongs to a run that is over, so it is presented as an attempt that has ended.
  return { ...log, outcome: 'suspended', startedAt: null, log };
}

/**
 * Finds where to begin if the reader names no attempt. That is normally the latest attempt. If the
 * state has kept the logs of earlier runs, whose lines a replay does not repeat, it is the first of
 * those runs. A negative `from` counts back from the end, through the output that the state has.
 */
async function findStart(
  options: HandlersOptions,
  task: Task,
  from: number,
  context: CallContext,
): Promise<LogOffset> {
  const logs = getStoredLogs(options, task);
  const { epoch } = task.status;
  if (from >= 0 || logs.length === 0) return { epoch: logs[0]?.epoch ?? epoch, from };

  // Read the last byte of the latest run, in order to learn the length of its output.
  const latest = findAttempt(task, logs, epoch);
  const lastChunk = latest && (await readChunk(options, task, latest, LAST_BYTE, 0, context));
  const latestBytes = lastChunk ? lastChunk.from + decodeOutput(lastChunk.written).length : 0;

  // While the offset is still negative, it lies in an even earlier run.
  let start = { epoch, from: from + latestBytes };
  for (const log of logs.toReversed()) {
    if (start.from >= 0) break;
    if (log.epoch >= epoch) continue;
    const logBytes = log.tail ? endOf(log.tail) : 0;
    start = { epoch: log.epoch, from: start.from + logBytes };
  }
  return { epoch: start.epoch, from: Math.max(0, start.from) };
}

const toPage = (
  task: Task,
  attempt: LoggedAttempt | null,
  { written, from, missing, sinceOffset }: Chunk,
  next: LogOffset | null,
): LogPage => ({
  state: task.status.state,
  attempt: attempt?.attempt ?? 0,
  epoch: attempt?.epoch ?? 0,
  nodeId: attempt?.nodeId ?? null,
  from,
  ...(sinceOffset !== undefined && { sinceOffset }),
  ...written,
  missing,
  next,
});
