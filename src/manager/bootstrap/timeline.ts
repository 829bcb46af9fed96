/**
 * A *timeline* is a period of the cluster's life. A recovery or restore begins a new timeline, so
 * that managers which return from the old timeline cannot mix their logs with the new log.
 */
import { encodeConfiguration } from '../../../raft/codec.ts';
import type { Configuration, Entry } from '../../../raft/entry.ts';
import {
  type LogIndex,
  plus,
  type ServerId,
  type Term,
  term,
  type WriteSeq,
} from '../../../raft/ids.ts';
import { plainConfiguration } from '../../../raft/membership.ts';
import type { Storage } from '../../../storage/storage.ts';
import { META_KEY } from '../../cluster/codec/records.ts';
import { encodeBatch } from '../../cluster/commands/command-batch.ts';
import type { Command } from '../../model/command.ts';
import type { WallTime } from '../../model/time.ts';
import type { Timeline } from '../../protocol/cluster-timeline.ts';
import { type Random, randomString } from '../../shared/random.ts';
import {
  type AddressBook,
  encodeAddressBook,
  findManager,
  type ManagerEntry,
  parseAddressBook,
} from '../membership/address-book.ts';
import type { KnownBook } from '../membership/known-managers.ts';
import type { Replay } from './replay.ts';
import { encodeTimelineCounters } from './timeline-counters.ts';

/** The membership on a recoverable disk, or an `error` that completes "the disk ...". */
export type RecoveryCheck =
  | {
      readonly configuration: Configuration;
      readonly book: AddressBook;
      readonly self: ManagerEntry;
    }
  | { readonly error: string };

export function inspectRecoverable({ recovered }: Pick<Storage, 'recovered'>): RecoveryCheck {
  const { serverId } = recovered.identity;
  const newest = recovered.configurations.at(-1)?.configuration ?? recovered.base.configuration;
  const book = parseAddressBook(newest);
  const self = findManager(book, serverId);
  if (self === null)
    return {
      error: `has the server id ${serverId}, which is not in the address book of its own log`,
    };
  if (recovered.hardState.repair != null)
    return { error: `has lost log entries (${recovered.damage ?? 'its log is incomplete'})` };
  return { configuration: newest, book, self };
}

/** The state at the end of a survivor's log, as the changes to its stored state. */
type Checkpoint = Pick<Replay, 'applied' | 'changes'>;

/** Gives the replay of a whole log the counters of a timeline that begins now. */
export function createCheckpoint(
  { state, applied, changes }: Replay,
  wallMs: WallTime,
): Checkpoint {
  const counters = { key: META_KEY, value: encodeTimelineCounters(state, wallMs) };
  return { applied, changes: [...changes.filter(({ key }) => key !== META_KEY), counters] };
}

/**
 * Begins a new timeline, in which this manager is the only member. To do so, it appends a
 * configuration with only this manager, in a new term. No command is lost. Nothing else may write
 * to the storage while it is open. The caller must save the returned address book.
 *
 * In the same write, `rewritten` replaces the end of the log, entry for entry. That is safe only
 * here, because no manager of the old timeline can join the new timeline. `commands` are the first
 * commands of the new timeline.
 *
 * The same write also stores `checkpoint`, and deletes the entries that the checkpoint includes. A
 * manager that joins must receive the new counters in a snapshot, because no entry contains them.
 */
export async function beginTimeline(
  storage: Storage,
  random: Random,
  {
    rewritten = [],
    commands = [],
    checkpoint,
  }: {
    readonly rewritten?: readonly Entry[];
    readonly commands?: readonly Command[];
    readonly checkpoint?: Checkpoint;
  } = {},
): Promise<{ readonly timeline: Timeline; readonly known: KnownBook }> {
  const inspected = inspectRecoverable(storage);
  if ('error' in inspected)
    throw new Error(`no timeline can begin from this disk: it ${inspected.error}`);

  const { lastIndex, hardState } = storage.recovered;
  const { self } = inspected;
  const timeline = { number: inspected.book.timeline.number + 1, nonce: randomString(random, 8) };
  const book = encodeAddressBook({
    ...inspected.book,
    timeline,
    // Accept writes at once, without waiting for more managers.
    minVoters: 0,
    managers: [{ ...self, votes: true, replaces: 0 }],
  });

  const newTerm = term(hardState.term + 1);
  const entries = createTimelineEntries(
    { after: lastIndex, term: newTerm, self: self.id, book },
    commands,
  );

  const applied = checkpoint?.applied ?? null;
  await storage.write({
    writes: [
      {
        seq: 1 as WriteSeq,
        hardState: { term: newTerm, vote: self.id, commit: applied?.index ?? hardState.commit },
        truncateFrom: rewritten[0]?.index ?? null,
        snapshot: null,
        entries: [...rewritten, ...entries],
      },
    ],
    state: checkpoint?.changes ?? [],
    applied,
    compact: applied,
  });
  return { timeline, known: { index: plus(lastIndex, 1), text: book } };
}

/** A timeline's first entries, following index `after`: a single-manager config and commands. */
export function createTimelineEntries(
  {
    after,
    term: entryTerm,
    self,
    book,
  }: {
    readonly after: LogIndex;
    readonly term: Term;
    readonly self: ServerId;
    readonly book: string;
  },
  commands: readonly Command[],
  restoredFrom?: string,
): Entry[] {
  return [
    {
      index: plus(after, 1),
      term: entryTerm,
      kind: 'configuration',
      data: encodeConfiguration({ ...plainConfiguration([self]), book }),
    },
    {
      index: plus(after, 2),
      term: entryTerm,
      kind: 'command',
      data: encodeBatch({
        // The cluster's time never runs backwards, so 0 leaves it unchanged.
        at: 0,
        commands: [
          { type: 'beginTimeline', actor: CONSOLE, ...(restoredFrom && { restoredFrom }) },
          ...commands,
        ],
      }),
    },
  ];
}

/** The audit log's actor for someone with access to a manager's files (keys/console-key.ts). */
export const CONSOLE = 'console';
