/**
 * Submits the tasks of one request, which may be thousands. The valid tasks are divided into
 * batches, and each batch is one proposal. Other work runs between two batches. The outcomes are
 * collected once all batches have been sent.
 *
 * The tasks of a group must not overtake each other. So if a batch has such tasks, the next batch
 * waits for its outcome, and if it fails, all later batches fail with it.
 */

import type { Outcome } from '../../../../model/command.ts';
import { taskId } from '../../../../model/ids.ts';
import { QuorateError } from '../../../../protocol/errors.ts';
import type { SubmitRequest, SubmitResult } from '../../../../protocol/schemas/task-requests.ts';
import { ExpansionBudget } from '../../../shared/page-size.ts';
import type { Caller } from '../../../shared/roles.ts';
import { pauseAfterArchive } from '../../../tasks/archives.ts';
import { chooseCompression } from '../../../tasks/compression.ts';
import { untilExpanded } from '../../../tasks/dependencies.ts';
import { type SubmitDeps, toTaskSpec, validateTask } from '../../../tasks/spec.ts';
import { resolveConflict } from '../propose.ts';
import { STATE_FULL_RETRY_MS } from '../rejections.ts';
import {
  COMMAND_OVERHEAD,
  resolveId,
  type Submit,
  toBlankResult,
  toCommand,
  toRejectedResult,
  toResult,
  weighTask,
} from './submit.ts';

const MAX_BATCH_COMMANDS = 1000;
const MAX_BATCH_BYTES = 256 << 10;

/** The tasks of one proposal. */
interface Batch {
  readonly commands: Submit[];
  /** For each command, the position of its task in the request. */
  readonly positions: number[];
  bytes: number;
}

interface SentBatch {
  readonly batch: Batch;
  readonly outcomes: Promise<Outcome[]>;
}

const createBatch = (): Batch => ({ commands: [], positions: [], bytes: 0 });

function hasRoomFor({ commands, bytes }: Batch, weight: number): boolean {
  if (commands.length === 0) return true;
  return commands.length < MAX_BATCH_COMMANDS && bytes + weight <= MAX_BATCH_BYTES;
}

/**
 * Returns a result for each task, in order. The call as a whole rejects only if the proposals of
 * all tasks have failed, or if the state has no room for any of the tasks.
 */
export async function submitMany(
  deps: SubmitDeps,
  requests: readonly SubmitRequest[],
  caller: Caller | null,
): Promise<SubmitResult[]> {
  const { replica } = deps;
  const results: SubmitResult[] = new Array(requests.length);
  const sentBatches: SentBatch[] = [];
  /** The outcome of a failed batch with groups. Later batches get it too, and are not proposed. */
  let failure: Promise<Outcome[]> | null = null;

  const send = (batch: Batch): Promise<Outcome[]> => {
    const outcomes = failure ?? replica.propose(batch.commands, batch.bytes);
    // The outcomes are awaited only later, and a failure must not count as unhandled until then.
    outcomes.catch(() => undefined);
    sentBatches.push({ batch, outcomes });
    return outcomes;
  };

  // First, validate the tasks and propose them in batches.
  let batch = createBatch();
  for (let position = 0; position < requests.length; position += 1) {
    const request = requests[position] as SubmitRequest;
    const id = resolveId(deps, request);
    const bytesOrRejection = validateTask(deps, request, id, caller);
    if (typeof bytesOrRejection !== 'number') {
      results[position] = toRejectedResult(id, bytesOrRejection);
      continue;
    }

    const task = toTaskSpec(replica, request, id, caller, chooseCompression(replica.state));
    if (request.archive !== undefined) await pauseAfterArchive(replica);
    const weight = weighTask(task, bytesOrRejection);
    if (!hasRoomFor(batch, weight)) {
      const outcomes = send(batch);
      const hasGroups = batch.positions.some((index) => requests[index]?.group);
      if (hasGroups)
        await outcomes.catch(() => {
          failure = outcomes;
        });
      await replica.work.resume('submit');
      batch = createBatch();
    }

    batch.positions.push(position);
    batch.commands.push(toCommand(task, request.callerId));
    batch.bytes += weight + COMMAND_OVERHEAD;
    results[position] = toBlankResult(id);
  }
  if (batch.commands.length > 0) void send(batch);

  // Then replace each blank result with the outcome of its command. Resolving a conflict compares
  // two inputs, and the budget limits how much one request may decode for that.
  const budget = new ExpansionBudget();
  let failedTasks = 0;
  for (const sent of sentBatches) {
    const { commands, positions } = sent.batch;
    try {
      const outcomes = await sent.outcomes;
      for (let index = 0; index < commands.length; index++) {
        const command = commands[index] as Submit;
        let outcome = outcomes[index] as Outcome;
        if (outcome.code === 'taskConflict')
          outcome = await resolveConflict(replica, command, outcome, budget);
        results[positions[index] as number] = toResult(outcome, { replica, command, caller });
      }
    } catch (error) {
      failedTasks += positions.length;
      if (failedTasks === requests.length) throw error;
      rejectResults(results, positions, error);
    }
  }
  throwIfAllFull(results);

  const hasUnexpandedArrays = replica.state.graph.reservedBytes > 0;
  if (hasUnexpandedArrays)
    await Promise.all(results.map(({ id }) => untilExpanded(replica, taskId(id))));
  return results;
}

function rejectResults(
  results: SubmitResult[],
  positions: readonly number[],
  error: unknown,
): void {
  const { code, message } =
    error instanceof QuorateError ? error : new QuorateError('internal', String(error));
  for (const position of positions) {
    const { id } = results[position] as SubmitResult;
    results[position] = toRejectedResult(taskId(id), { code, detail: message });
  }
}

/**
 * If the state has no room for any task, rejects the whole request in order to send Retry-After.
 */
function throwIfAllFull(results: readonly SubmitResult[]): void {
  const detail = results[0]?.error?.detail;
  if (detail !== undefined && results.every(({ error }) => error?.code === 'stateFull'))
    throw new QuorateError('stateFull', detail, STATE_FULL_RETRY_MS);
}
