/**
 * If a bug makes `apply` throw on a committed command, every manager stops at that command. With
 * `quorate recover --void`, an operator replaces the command by a harmless note. Later commands may
 * have depended on the voided command, so this file also finds out what changes for them.
 */
import type { Entry } from '../../../raft/entry.ts';
import type { LogIndex } from '../../../raft/ids.ts';
import type { Storage } from '../../../storage/storage.ts';
import { encodeBatch } from '../../cluster/commands/command-batch.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import type { Command, Outcome, ReportItem } from '../../model/command.ts';
import type { EventAction } from '../../model/event-types.ts';
import { NO_RESULT } from '../../model/task.ts';
import { describeCommand, readBatch } from '../replica/apply-entry.ts';
import { ConfigError } from '../shared/config.ts';
import { replay } from './replay.ts';
import { CONSOLE } from './timeline.ts';

/** A command in the log. `position` is its place in the entry, counted from 1. */
export interface CommandRef {
  readonly index: LogIndex;
  readonly position: number;
}

export interface ListedCommand extends CommandRef {
  /** The command's type and the id of its subject, such as `submit t1`. */
  readonly command: string;
}

export interface RejectedCommand extends ListedCommand {
  /** The code of its outcome, or the tasks that an `assign` or `report` leaves unchanged. */
  readonly reason: string;
}

/** What follows from the voided commands. */
export interface VoidEffects {
  readonly rejected: readonly RejectedCommand[];
  /** Commands for the new timeline that end the attempts which began after a voided command. */
  readonly releases: readonly Extract<Command, { type: 'report' }>[];
}

const RELEASED = { ...NO_RESULT, error: 'it began after a command that was voided' };

/**
 * Returns `entries` with each of these commands replaced by its audit record, so all positions stay
 * the same. Throws ConfigError for a command that cannot be voided.
 */
export function voidCommands(
  entries: readonly Entry[],
  appliedIndex: LogIndex,
  targets: readonly CommandRef[],
): { readonly entries: readonly Entry[]; readonly voided: readonly ListedCommand[] } {
  const result = [...entries];
  const voided: ListedCommand[] = [];
  for (const { index, position } of targets) {
    const invalid = (reason: string): ConfigError =>
      new ConfigError(`--void ${index}:${position}: ${reason}. Nothing was changed`);
    if (index <= appliedIndex)
      throw invalid(
        `the stored state includes all entries up to ${appliedIndex}. Try the disk of another manager`,
      );
    if (voided.some((other) => other.index === index && other.position === position)) continue;

    const offset = index - appliedIndex - 1;
    const entry = result[offset];
    if (entry?.kind !== 'command') throw invalid(`this log has no entry ${index} with commands`);
    const { at, commands } = readBatch(entry);
    const target = commands[position - 1];
    if (target === undefined) throw invalid(`the entry's last command is ${commands.length}`);
    if (target.type === 'beginTimeline')
      throw invalid('it begins a timeline, and without it epochs would be used twice');

    const command = describeCommand(target);
    const note: Command = {
      type: 'note',
      actor: CONSOLE,
      action: 'voidCommand' satisfies EventAction,
      kind: 'timeline',
      id: `${index}:${position} ${command}`,
    };
    const edited = commands.map((other) => (other === target ? note : other));
    result[offset] = { ...entry, data: encodeBatch({ at, commands: edited }) };
    voided.push({ index, position, command });
  }
  return { entries: result, voided: voided.sort(compareCommands) };
}

const compareCommands = (a: CommandRef, b: CommandRef): number =>
  a.index - b.index || a.position - b.position;

/** Replays the entries that `voidCommands` returned. `first` is the first voided command. */
export async function findEffects(
  storage: Storage,
  entries: readonly Entry[],
  first: CommandRef,
): Promise<VoidEffects> {
  const rejected: RejectedCommand[] = [];
  let lastSafeEpoch = 0;
  const { state } = await replay(storage, entries, {
    onApplied({ index, commands, outcomes, epochBefore }) {
      if (index === first.index) lastSafeEpoch = epochBefore;
      for (const [offset, command] of commands.entries()) {
        const at = { index, position: offset + 1 };
        const reason = explainRejection(command, outcomes[offset] as Outcome);
        if (reason !== null && compareCommands(at, first) > 0)
          rejected.push({ ...at, command: describeCommand(command), reason });
      }
    },
  });

  return { rejected, releases: releaseAttemptsAfter(state, lastSafeEpoch) };
}

/** Returns null if the whole command had its effect. */
function explainRejection(command: Command, outcome: Outcome): string | null {
  // Each assignment that takes effect gets an *epoch*, which numbers the attempt. The others get 0.
  if (command.type === 'assign' && outcome.code === 'assigned')
    return nameIgnored(command.pairs.filter((_, index) => outcome.epochs[index] === 0));
  if (command.type === 'report' && outcome.code === 'reported')
    return nameIgnored(command.items.filter((_, index) => outcome.verdicts[index] !== 'accepted'));

  const hasSucceeded = 'revision' in outcome;
  return hasSucceeded ? null : outcome.code;
}

function nameIgnored(ignored: readonly { readonly taskId: string }[]): string | null {
  if (ignored.length === 0) return null;
  return `for ${ignored.map(({ taskId }) => taskId).join(', ')}`;
}

/**
 * Releases the attempts with an epoch after `epoch`, so that their tasks start again. Epochs are
 * assigned in log order, so after a voided command an attempt may have an epoch that a worker has
 * already received for a different attempt.
 */
function releaseAttemptsAfter({ nodes }: ClusterState, epoch: number): VoidEffects['releases'] {
  return [...nodes.values()].flatMap(({ id, session, assigned }) => {
    const items = [...assigned.values()]
      .filter((task) => task.status.epoch > epoch)
      .map(
        (task): ReportItem => ({
          taskId: task.id,
          epoch: task.status.epoch,
          state: 'released',
          result: RELEASED,
          // The attempt may be running, so an exclusive task waits until its lease has run out.
          lease: 'held',
        }),
      );
    return items.length === 0 ? [] : [{ type: 'report', nodeId: id, session, items } as const];
  });
}
