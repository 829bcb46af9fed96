import { encodeConfiguration } from '../../../raft/codec.js';
import type { Configuration, Entry } from '../../../raft/entry.js';
import {
  type LogIndex,
  plus,
  type ServerId,
  type Term,
  term,
  type WriteSeq,
} from '../../../raft/ids.js';
import { plainConfiguration } from '../../../raft/membership.js';
import type { Storage } from '../../../storage/storage.js';
import { encodeBlock } from '../../cluster/codec/command-batch.js';
import type { Command } from '../../model/command.js';
import type { Era } from '../../protocol/timeline.js';
import { type Random, wordOf } from '../../random.js';
import {
  type AddressBook,
  bookOf,
  bookText,
  entryOf,
  type ManagerEntry,
} from '../members/address-book.js';
import type { KnownBook } from '../members/members.js';

/**
 * A disk from which a cluster can be recovered: its manager, and the address book in its log. Else
 * `unfit` says why not; it completes a sentence about the disk.
 */
export type Recoverable =
  | {
      readonly configuration: Configuration;
      readonly book: AddressBook;
      readonly self: ManagerEntry;
    }
  | { readonly unfit: string };

export function recoverableFrom({ recovered }: Pick<Storage, 'recovered'>): Recoverable {
  const { serverId } = recovered.identity;
  const newest = recovered.configurations.at(-1)?.configuration ?? recovered.base.configuration;
  const book = bookOf(newest);
  const self = entryOf(book, serverId);
  if (self === null)
    return {
      unfit: `has the server id ${serverId}, which is not in the address book of its own log`,
    };
  if (self.witness) return { unfit: `belongs to ${self.name}, a witness, which holds no tasks` };
  if (recovered.hardState.repair != null)
    return { unfit: `has lost log entries (${recovered.damage ?? 'its log is incomplete'})` };
  return { configuration: newest, book, self };
}

/**
 * Begins a new era, in which this manager is the only one: appends a configuration with it alone,
 * in a new term. Keeps the whole log. Nothing else may write to the storage while it is open. The
 * caller must save the returned address book.
 */
export async function beginEra(
  storage: Storage,
  random: Random,
): Promise<{ readonly era: Era; readonly known: KnownBook }> {
  const found = recoverableFrom(storage);
  if ('unfit' in found) throw new Error(`no era can begin from this disk: it ${found.unfit}`);
  const { lastIndex, hardState } = storage.recovered;
  const { self } = found;
  const era = { number: found.book.era.number + 1, word: wordOf(random, 8) };
  const book = bookText({
    ...found.book,
    era,
    votersWanted: 0,
    managers: [{ ...self, votes: true, replaces: 0 }],
  });
  const newTerm = term(hardState.term + 1);
  const entries = firstEntriesOfEra({ after: lastIndex, term: newTerm, self: self.id, book }, []);
  await storage.write({
    orders: [
      {
        seq: 1 as WriteSeq,
        hardState: { term: newTerm, vote: self.id, commit: hardState.commit },
        truncateFrom: null,
        snapshot: null,
        entries,
      },
    ],
    state: [],
    applied: null,
    compact: null,
  });
  return { era, known: { index: plus(lastIndex, 1), text: book } };
}

/**
 * The first entries of an era: a configuration with its only manager, and its first commands.
 * `after` is the last index of the log or state before it.
 */
export function firstEntriesOfEra(
  {
    after,
    term: of,
    self,
    book,
  }: {
    readonly after: LogIndex;
    readonly term: Term;
    readonly self: ServerId;
    readonly book: string;
  },
  commands: readonly Command[],
): Entry[] {
  return [
    entry(
      plus(after, 1),
      of,
      'configuration',
      encodeConfiguration({ ...plainConfiguration([self]), book }),
    ),
    entry(
      plus(after, 2),
      of,
      'command',
      encodeBlock({ atMs: 0, commands: [{ type: 'beginEra', by: CONSOLE }, ...commands] }),
    ),
  ];
}

/**
 * The author in the audit log: somebody with access to a manager's files, as in keys/console.ts.
 */
const CONSOLE = 'console';

const entry = (index: LogIndex, of: Term, kind: Entry['kind'], data: Uint8Array): Entry => ({
  index,
  term: of,
  kind,
  data,
});
