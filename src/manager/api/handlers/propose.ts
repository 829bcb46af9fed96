/**
 * Proposes commands on behalf of a caller. The outcome of a command is what the state machine
 * returns when it applies that command: either a success or a rejection.
 */

import { sameJson } from '../../../cluster/codec/json.ts';
import { recordBytes, toStoredValue } from '../../../cluster/codec/payload.ts';
import { isFirstToJoin } from '../../../cluster/commands/repeated-calls.ts';
import { findTask } from '../../../cluster/queries/views.ts';
import { getRestrictions } from '../../../model/access/permissions.ts';
import type { Command, CommandOf, Outcome, Success } from '../../../model/command.ts';
import type { Json } from '../../../model/task.ts';
import { readValue, type StoredValue } from '../../../model/tasks/payload.ts';
import { QuorateError } from '../../../protocol/errors.ts';
import type { Replica } from '../../replica/replica.ts';
import { ExpansionBudget } from '../../shared/page-size.ts';
import { type Caller, getActor } from '../../shared/roles.ts';
import { type Proposal, toError } from './rejections.ts';

/** The command with the caller's name and restrictions. */
export const withCaller = <C extends Command>(command: C, caller: Caller | null): C =>
  Object.assign({}, command, caller && getRestrictions(caller), { actor: getActor(caller) });

/** The assumed size of a command that carries no large data. */
export const COMMAND_BYTES = 256;

/**
 * Proposes one command of about `bytes` for the caller, and returns its outcome, even a rejection.
 */
export async function proposeOne(
  replica: Replica,
  command: Command,
  caller: Caller | null,
  bytes = COMMAND_BYTES,
): Promise<Outcome> {
  return (await replica.propose([withCaller(command, caller)], bytes))[0] as Outcome;
}

/** Like `proposeOne`, but throws a rejection as QuorateError (rejections.ts). */
export async function proposeOrThrow(
  replica: Replica,
  command: Command,
  caller: Caller | null,
  bytes = COMMAND_BYTES,
): Promise<Success> {
  const outcome = await proposeOne(replica, command, caller, bytes);
  return requireSuccess(outcome, { replica, command, caller });
}

/** Like `proposeOrThrow`, for a route that responds only with the revision of its change. */
export async function proposeForRevision(...proposal: Parameters<typeof proposeOrThrow>) {
  const { revision } = await proposeOrThrow(...proposal);
  return { revision };
}

/** Throws a rejection as QuorateError. */
export function requireSuccess(outcome: Outcome | undefined, proposal: Proposal): Success {
  // Only the scheduler's commands have the outcome `assigned`.
  if (outcome === undefined || outcome.code === 'assigned') throw unexpected(outcome);
  // Only a success has a revision.
  if ('revision' in outcome) return outcome;
  throw toError(outcome, proposal);
}

/** The error for an outcome that the command cannot have. */
export const unexpected = (outcome: Outcome | undefined): QuorateError =>
  new QuorateError('internal', `unexpected outcome ${JSON.stringify(outcome ?? null)}`);

/**
 * `apply` compares inputs as bytes, so it reports a conflict even if a repeated submit differs only
 * in compression or in the order of keys. This function compares the inputs by value, and returns
 * `existing` if they are equal. Once the request's `budget` is spent, payloads are compared only by
 * the type, length and hash that their senders declared.
 */
export async function resolveConflict(
  replica: Replica,
  command: CommandOf<'submit'>,
  conflict: Extract<Outcome, { code: 'taskConflict' }>,
  budget = new ExpansionBudget(),
): Promise<Outcome> {
  const { id, input } = command.task;
  const revision = conflict.otherInputAt;
  const differsOnlyInInput = revision !== undefined;
  if (!differsOnlyInInput) return conflict;

  await replica.work.resume('submit');
  if (replica.isReplacing) await replica.read();
  // The task may have been deleted, or even submitted anew, during the pause.
  const task = findTask(replica.state, id, replica.finished);
  if (task === null || task.submitted.revision !== revision) return conflict;

  // Read this only once, so that both inputs are converted in the same way.
  const { isSpent } = budget;
  /** Bytes and invalid payloads stay payloads, so they equal no JSON value. */
  const toValue = (stored: StoredValue): Json => {
    if (isSpent && typeof stored === 'object') return [stored.type, stored.length, stored.sha256];
    const holder = { payload: readValue(stored, replica.readPayload) };
    // This replaces the holder's payload with its JSON value.
    budget.decode(holder);
    return holder as Json;
  };
  const storedInput = replica.readTexts(task).input;
  if (!sameJson(toValue(storedInput), toValue(input))) return conflict;
  if (!isFirstToJoin(replica.state, id, command.callerId))
    return { code: 'existing', taskId: id, state: task.status.state, revision };

  // This is the first time that somebody other than its creator has submitted (joined) the task.
  // The state must record that, so submit again with the stored bytes.
  const sameBytes = toStoredValue(readValue(storedInput, replica.readPayload));
  const repeated = { ...command, task: { ...command.task, input: sameBytes } };
  const [outcome] = await replica.propose([repeated], COMMAND_BYTES + recordBytes(sameBytes));
  return outcome ?? conflict;
}
