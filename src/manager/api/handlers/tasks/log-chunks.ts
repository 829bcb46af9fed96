/**
 * Reads a chunk of one attempt's output. Three places are tried, in this order:
 *
 * 1. The state, which may have the end of the output (the tail) once the attempt is over.
 * 2. The attempt's worker, over its connection to this manager. This needs no leader.
 * 3. The other managers, if the worker is not connected here.
 *
 * If the worker cannot provide the requested bytes, the reader skips ahead to the tail.
 *
 * An epoch identifies one run of a task on a worker. An attempt has several runs if its handler was
 * suspended in between.
 */

import { decodeOutput, type EncodedOutput, skipOutput } from '../../../../client/tasks/output.ts';
import { toWallTime } from '../../../../model/dates.ts';
import type { Attempt, AttemptLog, OutputTail, Task } from '../../../../model/task.ts';
import { decodeTimes, findSince } from '../../../../model/tasks/output-times.ts';
import type { LogPage, LogResponse } from '../../../../protocol/schemas/logs.ts';
import { hasJoined } from '../../../membership/address-book.ts';
import type { CallContext } from '../../api.ts';
import type { NoResponse } from '../../workers/requests.ts';
import type { HandlersOptions } from '../options.ts';

/** How long another manager can take to respond, beyond `waitMs`. */
const RELAY_MS = 1500;
const NO_OUTPUT: EncodedOutput = { output: '', outputSegments: [], outputBase64: null };

/** Part of an attempt's output. Offsets count bytes from the beginning of that output. */
export interface Chunk {
  readonly written: EncodedOutput;
  readonly from: number;
  /** The offset of the next chunk, or null if the attempt has no more output. */
  readonly to: number | null;
  /** Tells the user why some output is missing. Null if there is nothing to report. */
  readonly missing: string | null;
  /** The bytes before this position were left out, because they are older than `since`. */
  readonly sinceOffset?: number | undefined;
}

export const END_OF_OUTPUT: Chunk = { written: NO_OUTPUT, from: 0, to: null, missing: null };

/** There is no output at this offset yet, so the reader should ask for the same offset again. */
export const emptyChunk = (from: number): Chunk => ({
  written: NO_OUTPUT,
  from,
  to: from,
  missing: null,
});

/** A call of a reader, who may want only the lines from the time `since` on. */
export type ReadContext = CallContext & { readonly since?: number | undefined };

/** An attempt whose output can be read. `log` is what the state has kept of that output. */
export type LoggedAttempt = Pick<
  Attempt,
  'attempt' | 'epoch' | 'nodeId' | 'outcome' | 'startedAt'
> & {
  readonly log?: AttemptLog;
  readonly finishedAt?: Attempt['finishedAt'];
};

/** The logs that the state has kept of a handler's earlier runs, oldest first. */
export const getStoredLogs = (
  { replica }: HandlersOptions,
  { id, status }: Task,
): readonly AttemptLog[] =>
  status.finishedAt === null ? replica.state.attemptLogs.get(id) : status.logs;

export const endOf = (tail: OutputTail): number => tail.outputOffset + decodeOutput(tail).length;

/** Reads from the offset `position`, which counts back from the end if it is negative. */
export async function readChunk(
  options: HandlersOptions,
  task: Task,
  attempt: LoggedAttempt,
  position: number,
  waitMs: number,
  context: ReadContext,
): Promise<Chunk> {
  const { since } = context;
  const hasEnded = attempt.outcome !== null;
  const tail = findStoredTail(task, attempt);
  const from = tail !== null && position < 0 ? Math.max(0, endOf(tail) + position) : position;

  if (since !== undefined) {
    const chunk = readSinceFromState(options, task, attempt, tail, from, since);
    if (chunk !== null) return chunk;
  }

  const droppedNote = from === 0 ? describeDroppedRuns(options, task, attempt) : null;
  if (tail !== null && from >= tail.outputOffset) return readStoredTail(tail, from, droppedNote);

  // The worker may not know the attempt yet.
  if (!hasEnded && attempt.startedAt === null) return emptyChunk(Math.max(0, from));

  const response = await fetchOutput(
    options,
    task.id,
    attempt,
    from,
    hasEnded ? 0 : waitMs,
    context,
  );
  if (response === 'unconnected' || response === 'silent')
    return readWithoutWorker(options, attempt, tail, from);
  // If another manager has forwarded the call, that manager adds the note itself.
  if (response !== null && response.to > response.from)
    return toChunk(response, tail, context.forwarded ? null : droppedNote);

  // The worker has responded, but has no output from this offset on.
  if (tail !== null) return readStoredTail(tail, from, null);
  return toEmptyChunk(task, attempt, from, response, hasEnded);
}

/** Nobody has output at this offset. Decides whether more may come, and whether any is missing. */
function toEmptyChunk(
  task: Task,
  attempt: LoggedAttempt,
  from: number,
  response: LogResponse,
  hasEnded: boolean,
): Chunk {
  const empty = emptyChunk(Math.max(0, from));
  if (!hasEnded) return response?.finished ? { ...empty, to: null } : empty;

  // A handler that has written nothing has no log, so nothing is missing in that case.
  const shouldHaveLog = task.run.type !== 'handler' || attempt.log !== undefined;
  const isLogGone = response === null && shouldHaveLog;
  const missing = isLogGone
    ? `node ${attempt.nodeId} has no output of attempt ${attempt.attempt} any more`
    : null;
  return { ...empty, to: null, missing };
}

/** Returns null unless the state alone shows what the attempt has written from `since` on. */
function readSinceFromState(
  options: HandlersOptions,
  task: Task,
  attempt: LoggedAttempt,
  tail: OutputTail | null,
  from: number,
  since: number,
): Chunk | null {
  const recent = tail && readTailSince(tail, from, since);
  if (recent !== null) return recent;
  // The node of an attempt that ended before `since` is not needed, and may be gone by now.
  const hasTimes = tail?.outputTimes !== undefined;
  if (!hasTimes && endedBefore(options, task, attempt, since)) return END_OF_OUTPUT;
  return null;
}

/** Returns null if the tail's times do not show where the lines from `since` on begin. */
function readTailSince(tail: OutputTail, from: number, since: number): Chunk | null {
  const offset = findSince(decodeTimes(tail.outputTimes), since, decodeOutput(tail).length);
  if (offset === null) return null;

  const sinceOffset = tail.outputOffset + offset;
  return { ...readStoredTail(tail, Math.max(from, sinceOffset), null), sinceOffset };
}

/** The state drops the oldest logs of a task. The oldest remaining log tells the reader so. */
function describeDroppedRuns(
  options: HandlersOptions,
  task: Task,
  { log }: LoggedAttempt,
): string | null {
  const isOldestLog = log !== undefined && log === getStoredLogs(options, task)[0];
  return isOldestLog && log.index > 0
    ? `the output of ${log.index} earlier runs was dropped`
    : null;
}

function readWithoutWorker(
  { replica }: HandlersOptions,
  { nodeId, attempt, outcome }: LoggedAttempt,
  tail: OutputTail | null,
  from: number,
): Chunk {
  const missing = `node ${nodeId} does not respond: the output of attempt ${attempt} is not available now`;
  if (tail !== null) return readStoredTail(tail, from, missing);

  // A lost node will not come back soon, so the reader continues with the next attempt.
  const node = replica.state.nodes.get(nodeId);
  const isLost = node === undefined || node.state === 'lost';
  const chunk = { ...emptyChunk(Math.max(0, from)), missing };
  return outcome !== null && isLost ? { ...chunk, to: null } : chunk;
}

function toChunk(
  response: NonNullable<LogResponse>,
  tail: OutputTail | null,
  missing: string | null,
): Chunk {
  const { from, to, finished, sinceOffset, ...written } = response;
  // The worker's log may be truncated, and end before the tail in the state does.
  const hasMore = !finished || (tail !== null && to < endOf(tail));
  return { written, from, to: hasMore ? to : null, missing, sinceOffset };
}

function endedBefore(
  options: HandlersOptions,
  task: Task,
  attempt: LoggedAttempt,
  since: number,
): boolean {
  if (attempt.finishedAt != null)
    return toWallTime(options.replica.state.clockSegments, attempt.finishedAt) < since;
  // The state does not record when a suspended run ended. But the run must have ended before any
  // later run wrote a line.
  return getStoredLogs(options, task).some(({ epoch, tail }) => {
    // `outputTimes` consists of pairs of an offset and a time.
    const firstLineAt = tail?.outputTimes?.[1];
    return epoch > attempt.epoch && firstLineAt !== undefined && firstLineAt < since;
  });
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
function findStoredTail(task: Task, { epoch, log }: LoggedAttempt): OutputTail | null {
  if (log?.tail) return log.tail;
  const { result, state } = task.status;
  if (result === null || epoch !== task.status.epoch) return null;

  const hasExited = result.exitCode !== null || result.signal !== null;
  const isFromWorker = state === 'succeeded' || result.output !== '' || hasExited;
  return isFromWorker ? result : null;
}

/** Whether the state alone shows that a finished task has written nothing, in any of its runs. */
export function hasEmptyLog(task: Task): boolean {
  const { finishedAt, attempts, logs } = task.status;
  const [onlyAttempt] = attempts.length === 1 ? attempts : [];
  if (finishedAt === null || onlyAttempt === undefined || logs.length > 0) return false;
  // What is kept of a deleted task does not say whether it had logs.
  if (task.own.links?.isDigest === true) return false;

  const tail = findStoredTail(task, onlyAttempt);
  return tail !== null && tail.output === '' && tail.outputOffset === 0;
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

/**
 * Asks the worker, or another manager that has a connection to it. Returns null if the worker has
 * no log of the attempt.
 */
async function fetchOutput(
  { workerRequests, replica, config, call, clock }: HandlersOptions,
  id: string,
  { nodeId, epoch }: LoggedAttempt,
  from: number,
  waitMs: number,
  { forwarded, caller, signal, since, maxLogBytes }: ReadContext,
): Promise<LogResponse | NoResponse> {
  const deadline = clock.nowMs() + waitMs;
  const filter = since === undefined ? null : { since };
  const ownerToken = replica.state.access.nodeOwners.get(nodeId)?.token.id;
  const response = await workerRequests.log(
    nodeId,
    { taskId: id, epoch, from, waitMs, ...filter, ...(maxLogBytes && { maxBytes: maxLogBytes }) },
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
    if (result.kind === 'ok' && result.response.missing === null)
      return toWorkerResponse(result.response, epoch);
  }
  return 'unconnected';
}

/** Converts another manager's page into what the worker would have responded about `epoch`. */
function toWorkerResponse(page: LogPage, epoch: number): LogResponse {
  if (page.epoch !== epoch) return { ...NO_OUTPUT, from: 0, to: 0, finished: true };

  const { from, next, sinceOffset } = page;
  const written = pickOutput(page);
  return {
    ...written,
    ...(sinceOffset !== undefined && { sinceOffset }),
    from,
    to: from + decodeOutput(written).length,
    finished: next?.epoch !== epoch,
  };
}
