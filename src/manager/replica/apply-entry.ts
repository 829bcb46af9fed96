/** Decodes and applies one log entry, with errors that tell an operator which command failed. */
import type { Entry } from '../../../raft/entry.ts';
import type { LogIndex } from '../../../raft/ids.ts';
import { applyBatch } from '../../cluster/commands/apply.ts';
import { decodeBatch } from '../../cluster/commands/command-batch.ts';
import { getRule } from '../../cluster/commands/table.ts';
import type { ApplyResult, ClusterState, RecordLookup } from '../../cluster/state/state.ts';
import type { Command, CommandBatch } from '../../model/command.ts';
import { revision } from '../../model/ids.ts';
import { toFatalError } from '../shared/fatal-error.ts';
import { asTooOld } from '../shared/too-old-error.ts';

/** Decodes an entry with commands. Throws TooOldError if a newer build wrote it, or FatalError. */
export function readBatch({ index, data }: Entry): CommandBatch {
  try {
    return decodeBatch(data);
  } catch (error) {
    throw toFatalError('applyFailed', `log entry ${index} cannot be decoded`, asTooOld(error));
  }
}

/**
 * Applies a batch. Throws a StorageError, or a FatalError that names the entry and the command.
 */
export function applyEntry(
  state: ClusterState,
  index: LogIndex,
  batch: CommandBatch,
  lookup: RecordLookup,
): ApplyResult {
  // `applyBatch` advances this position, so that it shows which command has thrown.
  const progress = { position: 0 };
  try {
    return applyBatch(state, batch, revision(index), lookup, progress);
  } catch (error) {
    throw toFatalError('applyFailed', describeFailure(index, batch, progress.position), error);
  }
}

/** `position` counts the commands from 1. It is 0 if `apply` failed before the first command. */
function describeFailure(index: LogIndex, { commands }: CommandBatch, position: number): string {
  const isInCommand = position >= 1 && position <= commands.length;
  if (isInCommand) return `${formatCommand(index, commands, position)} cannot be applied`;

  const when = position === 0 ? 'before' : 'after';
  return `log entry ${index} cannot be applied, in the work ${when} its commands`;
}

/**
 * Names a command in the form that `recover --void` accepts, without the command's data. `position`
 * counts from 1.
 */
export function formatCommand(
  index: LogIndex,
  commands: readonly Command[],
  position: number,
): string {
  const command = describeCommand(commands[position - 1] as Command);
  return `command ${index}:${position} (${command}; number ${position} of ${commands.length} in log entry ${index})`;
}

/** The type of a command, and the id of what it concerns. */
export function describeCommand(command: Command): string {
  const { id } = getRule(command).subject(command);
  return id === '' ? command.type : `${command.type} ${id}`;
}
