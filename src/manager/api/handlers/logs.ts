import { decodeOutput, type EncodedOutput, skipOutput } from '../../../client/output.js';
import { findTask } from '../../../cluster/queries/views.js';
import { taskId } from '../../../model/ids.js';
import { type Attempt, type AttemptResult, FINISHED, type Task } from '../../../model/model.js';
import { QuorateError } from '../../../protocol/errors.js';
import type { LogResponse, LogPage, LogOffset } from '../../../protocol/log-schemas.js';
import { hasJoined } from '../../members/address-book.js';
import { stoppingError } from '../../replica/errors.js';
import type { CallContext, Handlers } from '../api.js';
import type { Unanswered } from '../workers/requests.js';
import type { HandlersOptions } from './options.js';
import { untilConsistent, taskOf } from './reads.js';
import { requireDuration } from './task-options.js';

/** Each reader can have 64 KiB in memory. */
const READERS_MAX = 500;
/** How long another manager can take to answer, beyond `waitMs`. */
const RELAY_MS = 1500;
/** A worker that does not know the attempt yet is asked again after this long. */
const AGAIN_MS = 1000;
const NOTHING: EncodedOutput = { output: '', outputSegments: [], outputBase64: null };

/**
 * A piece of the output of one attempt. `to` is the beginning of the next piece, or null at the
 * end.
 */
interface Piece {
  readonly written: EncodedOutput;
  readonly from: number;
  readonly to: number | null;
  readonly missing: string | null;
}

/**
 * Serves the output of tasks. The last part of the last attempt's output is in the state. The
 * manager asks the worker for the rest, over the line between them. So a reader can continue
 * without a leader.
 */
export function logHandlers(options: HandlersOptions): Pick<Handlers, 'getLog'> {
  const { replica, clock } = options;
  let readers = 0;

  /**
   * Returns the task from the local state, unless the reader has already seen a later attempt on
   * another manager.
   */
  const taskAt = async (id: string, { epoch, from }: LogOffset): Promise<Task> => {
    if (replica.isStopping) throw stoppingError();
    const known = findTask(replica.state, taskId(id), replica.finished);
    if (known !== null && !replica.isReplacing && (from <= 0 || epoch <= known.epoch)) return known;
    await replica.read();
    return taskOf(replica, id);
  };

  const read = async (
    id: string,
    first: LogOffset,
    waitMs: number,
    context: CallContext,
  ): Promise<LogPage> => {
    const untilMs = clock.nowMs() + waitMs;
    const left = (): number => (context.signal.aborted ? 0 : Math.max(0, untilMs - clock.nowMs()));
    let place = first;
    for (;;) {
      const task = await taskAt(id, place);
      const attempt = task.attempts.find(({ epoch }) => epoch >= place.epoch);
      if (attempt === undefined) place = { epoch: place.epoch, from: 0 };
      if (attempt === undefined && FINISHED.has(task.state))
        return pageOf(task, null, { written: NOTHING, from: 0, to: null, missing: null }, null);
      if (attempt !== undefined) {
        const { epoch } = attempt;
        if (epoch !== place.epoch) place = { epoch, from: 0 };
        const piece = await pieceOf(options, task, attempt, place.from, left(), context);
        const isLast = FINISHED.has(task.state) && epoch === task.epoch;
        const next =
          piece.to !== null
            ? { epoch, from: piece.to }
            : isLast
              ? null
              : { epoch: epoch + 1, from: 0 };
        if (piece.written.output !== '' || piece.missing !== null || next === null)
          return pageOf(task, attempt, piece, next);
        place = next;
        if (piece.to === null) continue;
      }
      const leftMs = left();
      if (leftMs === 0)
        return pageOf(
          task,
          attempt ?? null,
          { written: NOTHING, from: place.from, to: null, missing: null },
          place,
        );
      await replica.waiters.attempts.wait(taskId(id), Math.min(leftMs, AGAIN_MS), context.signal);
    }
  };

  return {
    getLog: async ({ params: { id }, query }, context) => {
      if (readers >= READERS_MAX)
        throw new QuorateError(
          'overloaded',
          `this manager has ${READERS_MAX} readers of logs already: ask another one`,
          1000,
        );
      readers += 1;
      try {
        await untilConsistent(replica, query.consistency);
        const { epoch, from = 0 } = query;
        const waitMs = requireDuration('wait', query.wait);
        const latest = epoch ?? (await taskAt(id, { epoch: 0, from: 0 })).epoch;
        return await read(id, { epoch: latest, from }, waitMs, context);
      } finally {
        readers -= 1;
      }
    },
  };
}

const pageOf = (
  { state }: Task,
  attempt: Attempt | null,
  { written, from, missing }: Piece,
  next: LogOffset | null,
): LogPage => ({
  state,
  attempt: attempt?.attempt ?? 0,
  epoch: attempt?.epoch ?? 0,
  nodeId: attempt?.nodeId ?? null,
  from,
  ...written,
  missing,
  next,
});

async function pieceOf(
  options: HandlersOptions,
  task: Task,
  attempt: Attempt,
  from: number,
  waitMs: number,
  context: CallContext,
): Promise<Piece> {
  const { outcome, nodeId, startedAt } = attempt;
  const result = resultOf(task, attempt);
  if (result !== null && (from < 0 || from >= result.outputOffset)) return endOf(result, from, null);
  const begin = Math.max(0, from);
  const nothing = { written: NOTHING, from: begin, to: begin, missing: null };
  // The worker may not know the attempt yet.
  if (outcome === null && startedAt === null) return nothing;
  const answer = await ask(
    options,
    task.spec.id,
    attempt,
    from,
    outcome === null ? waitMs : 0,
    context,
  );
  if (typeof answer === 'string') {
    const missing = `node ${nodeId} does not answer: the output of attempt ${attempt.attempt} is not available now`;
    if (result !== null) return endOf(result, from, missing);
    // A lost node will not come back soon, so the reader continues with the next attempt.
    const isLost = (options.replica.state.nodes.get(nodeId)?.state ?? 'lost') === 'lost';
    return { ...nothing, to: outcome !== null && isLost ? null : begin, missing };
  }
  if (answer !== null && answer.to > answer.from) {
    const { from: at, to, finished, ...written } = answer;
    return { written, from: at, to: finished ? null : to, missing: null };
  }
  if (result !== null) return endOf(result, from, null);
  if (answer === null && outcome !== null && task.spec.run.type !== 'handler')
    return {
      ...nothing,
      to: null,
      missing: `node ${nodeId} has no output of attempt ${attempt.attempt} any more`,
    };
  return { ...nothing, to: outcome !== null || answer?.finished === true ? null : begin };
}

/**
 * Returns the result with the output of the attempt that finished the task. Returns null for other
 * attempts, and without an output.
 */
function resultOf(task: Task, { epoch }: Attempt): AttemptResult | null {
  const { result, state } = task;
  if (result === null || epoch !== task.epoch) return null;
  return state === 'succeeded' ||
    result.output !== '' ||
    result.exitCode !== null ||
    result.signal !== null
    ? result
    : null;
}

function endOf(
  { outputOffset, output, outputSegments, outputBase64 }: AttemptResult,
  from: number,
  missing: string | null,
): Piece {
  const { length } = decodeOutput({ output, outputSegments, outputBase64 });
  const skipped = Math.max(0, from < 0 ? length + from : from - outputOffset);
  return {
    written: skipOutput({ output, outputSegments, outputBase64 }, skipped),
    from: outputOffset + skipped,
    to: null,
    missing,
  };
}

/** Asks the worker, or another manager that has a line to it. */
async function ask(
  { questions, replica, config, call, clock }: HandlersOptions,
  id: string,
  { nodeId, epoch }: Attempt,
  from: number,
  waitMs: number,
  { forwarded, caller, signal }: CallContext,
): Promise<LogResponse | Unanswered> {
  const untilMs = clock.nowMs() + waitMs;
  const answer = await questions.log(nodeId, { taskId: id, epoch, from, waitMs }, signal);
  if (answer !== 'unconnected' || forwarded) return answer;
  for (const manager of replica.members.book.managers) {
    if (manager.id === config.serverId || !hasJoined(manager) || signal.aborted) continue;
    const leftMs = Math.max(0, Math.floor(untilMs - clock.nowMs()));
    const input = {
      params: { id },
      query: { epoch, from, wait: leftMs, consistency: 'stale' as const },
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
    const { epoch: of, from: begin, next, output, outputSegments, outputBase64 } = result.response;
    if (of !== epoch) return { ...NOTHING, from: 0, to: 0, finished: true };
    const written = { output, outputSegments, outputBase64 };
    return {
      ...written,
      from: begin,
      to: begin + decodeOutput(written).length,
      finished: next?.epoch !== epoch,
    };
  }
  return 'unconnected';
}
