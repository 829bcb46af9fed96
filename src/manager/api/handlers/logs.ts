import { decodeOutput, type EncodedOutput, skipOutput } from '../../../client/output.js';
import { findTask } from '../../../cluster/queries/views.js';
import { toWallTime } from '../../../model/dates.js';
import { taskId } from '../../../model/ids.js';
import {
  type Attempt,
  type AttemptLog,
  FINISHED,
  type OutputTail,
  type Task,
} from '../../../model/model.js';
import { decodeTimes, findSince } from '../../../model/output-times.js';
import { canSee } from '../../../model/scope.js';
import { QuorateError } from '../../../protocol/errors.js';
import type { LogOffset, LogPage, LogResponse } from '../../../protocol/schemas/logs.js';
import { hasJoined } from '../../members/address-book.js';
import { stoppingError } from '../../replica/errors.js';
import { type CallContext, implement } from '../api.js';
import type { NoResponse } from '../workers/requests.js';
import type { HandlersOptions } from './options.js';
import { requireTask, untilConsistent } from './reads.js';
import { requireDuration } from './task-options.js';

/** Each reader can have 64 KiB in memory. */
const MAX_READERS = 500;
/** How long another manager can take to respond, beyond `waitMs`. */
const RELAY_MS = 1500;
/** A worker that does not know the attempt yet is asked again after this long. */
const RETRY_MS = 1000;
const NO_OUTPUT: EncodedOutput = { output: '', outputSegments: [], outputBase64: null };

/** Part of an attempt's output. `to` is the next offset, or null at the end. */
interface Chunk {
  readonly written: EncodedOutput;
  readonly from: number;
  readonly to: number | null;
  readonly missing: string | null;
  /** The bytes before this position were left out, because they are older than `since`. */
  readonly sinceOffset?: number | undefined;
}

/** A call of a reader, who may want only the lines from the time `since` on. */
type ReadContext = CallContext & { readonly since?: number | undefined };

/** An attempt whose output can be read. `log` is what the state has kept of it, if anything. */
type Source = Pick<Attempt, 'attempt' | 'epoch' | 'nodeId' | 'outcome' | 'startedAt'> & {
  readonly log?: AttemptLog;
  readonly finishedAt?: Attempt['finishedAt'];
};

const getLogs = ({ replica }: HandlersOptions, { id, status }: Task): readonly AttemptLog[] =>
  status.finishedAt === null ? replica.state.attemptLogs.get(id) : status.logs;

/** The first attempt from this epoch on that may have output. */
function findSource(
  { status }: Task,
  logs: readonly AttemptLog[],
  from: number,
): Source | undefined {
  const log = logs.find(({ epoch }) => epoch >= from);
  // A suspended attempt without a log has written nothing, so its node is not needed.
  const attempt = status.attempts.find(
    ({ epoch, outcome }) => epoch >= from && outcome !== 'suspended',
  );
  if (log === undefined || (attempt !== undefined && attempt.epoch < log.epoch)) return attempt;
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
  const logs = getLogs(options, task);
  const { epoch } = task.status;
  if (from >= 0 || logs.length === 0) return { epoch: logs[0]?.epoch ?? epoch, from };

  const latest = findSource(task, logs, epoch);
  const last = latest && (await readChunk(options, task, latest, -1, 0, context));

  let start = { epoch, from: from + (last ? last.from + decodeOutput(last.written).length : 0) };
  for (const log of logs.toReversed())
    if (start.from < 0 && log.epoch < epoch)
      start = { epoch: log.epoch, from: start.from + (log.tail ? endOf(log.tail) : 0) };
  return { epoch: start.epoch, from: Math.max(0, start.from) };
}

const endOf = (tail: OutputTail): number => tail.outputOffset + decodeOutput(tail).length;

/**
 * Serves the output of tasks. The state holds the tail of the last attempt's output. For the rest,
 * this manager asks the worker over their own connection, so a reader can continue even while there
 * is no leader.
 */
export function logHandlers(options: HandlersOptions) {
  const { replica, clock } = options;
  let readers = 0;

  /** Reads the local state, unless the reader has seen a later attempt on another manager. */
  const loadTask = async (
    id: string,
    { epoch, from }: LogOffset,
    { caller }: CallContext,
  ): Promise<Task> => {
    if (replica.isStopping) throw stoppingError();

    const local = findTask(replica.state, taskId(id), replica.finished);
    if (
      local !== null &&
      canSee(caller?.queues, local) &&
      !replica.isReplacing &&
      (from <= 0 || epoch <= local.status.epoch)
    )
      return local;

    await replica.read();
    return requireTask(replica, id, caller);
  };

  const read = async (
    id: string,
    first: LogOffset,
    waitMs: number,
    context: ReadContext,
  ): Promise<LogPage> => {
    const deadline = clock.nowMs() + waitMs;
    const remainingMs = (): number =>
      context.signal.aborted ? 0 : Math.max(0, deadline - clock.nowMs());

    let position = first;
    for (;;) {
      const task = await loadTask(id, position, context);
      const logs = getLogs(options, task);
      const attempt = findSource(task, logs, position.epoch);
      if (attempt === undefined) position = { epoch: position.epoch, from: 0 };
      if (attempt === undefined && FINISHED.has(task.status.state))
        return toPage(task, null, { written: NO_OUTPUT, from: 0, to: null, missing: null }, null);

      if (attempt !== undefined) {
        const { epoch } = attempt;
        if (epoch !== position.epoch) position = { epoch, from: 0 };
        const chunk = await readChunk(
          options,
          task,
          attempt,
          position.from,
          remainingMs(),
          context,
        );

        const continues = logs.findLast((log) => log.epoch < epoch)?.attempt === attempt.attempt;
        const isLast = FINISHED.has(task.status.state) && epoch === task.status.epoch;
        const next =
          chunk.to !== null
            ? { epoch, from: chunk.to }
            : isLast
              ? null
              : { epoch: epoch + 1, from: 0 };
        if (chunk.written.output !== '' || chunk.missing !== null || next === null)
          return { ...toPage(task, attempt, chunk, next), ...(continues && { continues }) };
        position = next;
        if (chunk.to === null) continue;
      }

      const leftMs = remainingMs();
      if (leftMs === 0)
        return toPage(
          task,
          attempt ?? null,
          { written: NO_OUTPUT, from: position.from, to: null, missing: null },
          position,
        );
      await replica.waiters.attempts.wait(taskId(id), Math.min(leftMs, RETRY_MS), context.signal);
    }
  };

  return implement({
    getLog: async ({ params: { id }, query }, context) => {
      if (readers >= MAX_READERS)
        throw new QuorateError(
          'overloaded',
          `this manager has ${MAX_READERS} readers of logs already: ask another one`,
          1000,
        );

      readers += 1;
      try {
        await untilConsistent(replica, query.consistency);

        const { since, from = 0 } = query;
        const epoch = query.epoch ?? (since !== undefined && from === 0 ? 0 : undefined);
        const { forwarded, signal, caller = null } = context;
        const reader = { forwarded, signal, caller, since };
        const waitMs = requireDuration('wait', query.wait);

        if (epoch !== undefined) return await read(id, { epoch, from }, waitMs, reader);
        const task = await loadTask(id, { epoch: 0, from: 0 }, context);
        return await read(id, await findStart(options, task, from, context), waitMs, reader);
      } finally {
        readers -= 1;
      }
    },
  });
}

const toPage = (
  task: Task,
  attempt: Source | null,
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

async function readChunk(
  options: HandlersOptions,
  task: Task,
  attempt: Source,
  position: number,
  waitMs: number,
  context: ReadContext,
): Promise<Chunk> {
  const { outcome, nodeId, startedAt } = attempt;
  const { since } = context;
  const result = findResult(task, attempt);
  const from = result !== null && position < 0 ? Math.max(0, endOf(result) + position) : position;

  if (since !== undefined && result !== null) {
    const offset = findSince(decodeTimes(result.outputTimes), since, decodeOutput(result).length);
    if (offset !== null) {
      const sinceOffset = result.outputOffset + offset;
      return { ...readStoredTail(result, Math.max(from, sinceOffset), null), sinceOffset };
    }
  }

  // The node of an attempt that ended before `since` is not needed, and may be gone by now.
  if (
    since !== undefined &&
    result?.outputTimes === undefined &&
    endedBefore(options, task, attempt, since)
  )
    return { written: NO_OUTPUT, from: 0, to: null, missing: null };

  const dropped = from === 0 && attempt.log === getLogs(options, task)[0] && attempt.log?.index;
  const gap = dropped ? `the output of ${dropped} earlier runs was dropped` : null;
  if (result !== null && from >= result.outputOffset) return readStoredTail(result, from, gap);

  const start = Math.max(0, from);
  const empty = { written: NO_OUTPUT, from: start, to: start, missing: null };
  // The worker may not know the attempt yet.
  if (outcome === null && startedAt === null) return empty;

  const response = await fetchOutput(
    options,
    task.id,
    attempt,
    from,
    outcome === null ? waitMs : 0,
    context,
  );
  if (typeof response === 'string') {
    const missing = `node ${nodeId} does not respond: the output of attempt ${attempt.attempt} is not available now`;
    if (result !== null) return readStoredTail(result, from, missing);
    // A lost node will not come back soon, so the reader continues with the next attempt.
    const isLost = (options.replica.state.nodes.get(nodeId)?.state ?? 'lost') === 'lost';
    return { ...empty, to: outcome !== null && isLost ? null : start, missing };
  }

  if (response !== null && response.to > response.from) {
    const { from: offset, to, finished, sinceOffset, ...written } = response;
    // The worker's stored log may be truncated, and end before the output in the result does.
    const hasMore = !finished || (result !== null && to < endOf(result));
    return {
      written,
      from: offset,
      to: hasMore ? to : null,
      missing: context.forwarded ? null : gap,
      sinceOffset,
    };
  }

  if (result !== null) return readStoredTail(result, from, null);
  if (response === null && outcome !== null && (task.run.type !== 'handler' || attempt.log))
    return {
      ...empty,
      to: null,
      missing: `node ${nodeId} has no output of attempt ${attempt.attempt} any more`,
    };
  return { ...empty, to: outcome !== null || response?.finished === true ? null : start };
}

function endedBefore(options: HandlersOptions, task: Task, source: Source, since: number): boolean {
  if (source.finishedAt != null)
    return toWallTime(options.replica.state.clockSegments, source.finishedAt) < since;
  // The state does not record when a suspended run ended. But the run must have ended before any
  // later run wrote a line.
  return getLogs(options, task).some(
    ({ epoch, tail }) => epoch > source.epoch && (tail?.outputTimes?.[1] ?? since) < since,
  );
}

const pickOutput = ({
  output,
  outputSegments,
  outputBase64,
  outputTimes,
}: EncodedOutput): EncodedOutput => ({
  output,
  outputSegments,
  outputBase64,
  ...(outputTimes && { outputTimes }),
});

/** The output that the state has of this attempt, or null. */
function findResult(task: Task, { epoch, log }: Source): OutputTail | null {
  if (log?.tail) return log.tail;
  const { result, state } = task.status;
  if (result === null || epoch !== task.status.epoch) return null;
  return state === 'succeeded' ||
    result.output !== '' ||
    result.exitCode !== null ||
    result.signal !== null
    ? result
    : null;
}

function readStoredTail(tail: OutputTail, from: number, missing: string | null): Chunk {
  const { outputOffset } = tail;
  const skipped = Math.max(0, from - outputOffset);
  return {
    written: skipOutput(pickOutput(tail), skipped),
    from: outputOffset + skipped,
    to: null,
    missing,
  };
}

/** Asks the worker, or another manager that has a connection to it. */
async function fetchOutput(
  { workerRequests, replica, config, call, clock }: HandlersOptions,
  id: string,
  { nodeId, epoch }: Source,
  from: number,
  waitMs: number,
  { forwarded, caller, signal, since }: ReadContext,
): Promise<LogResponse | NoResponse> {
  const deadline = clock.nowMs() + waitMs;
  const filter = since === undefined ? null : { since };
  const ownerToken = replica.state.access.nodeOwners.get(nodeId)?.token.id;
  const response = await workerRequests.log(
    nodeId,
    { taskId: id, epoch, from, waitMs, ...filter },
    signal,
    ownerToken,
  );
  if (response !== 'unconnected' || forwarded) return response;

  for (const manager of replica.members.book.managers) {
    if (manager.id === config.serverId || !hasJoined(manager) || signal.aborted) continue;

    const leftMs = Math.max(0, Math.floor(deadline - clock.nowMs()));
    const input = {
      params: { id },
      query: { epoch, from, ...filter, wait: leftMs, consistency: 'stale' as const },
      body: null,
    };
    const limits = {
      timeoutMs: leftMs + RELAY_MS,
      forwarded: true,
      authorization: caller?.authorization ?? null,
      signal,
    };
    const result = await call.call(manager.api, 'getLog', input, limits);
    if (result.kind !== 'ok' || result.response.missing !== null) continue;

    const { from: start, next, sinceOffset } = result.response;
    if (result.response.epoch !== epoch) return { ...NO_OUTPUT, from: 0, to: 0, finished: true };
    const written = pickOutput(result.response);
    return {
      ...written,
      ...(sinceOffset !== undefined && { sinceOffset }),
      from: start,
      to: start + decodeOutput(written).length,
      finished: next?.epoch !== epoch,
    };
  }
  return 'unconnected';
}
