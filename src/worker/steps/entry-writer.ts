/**
 * Appends the entries of one run to the task's history. An entry either belongs to a step or a
 * wait, or it is a *note*: a fact that a replay must know, such as the value that the handler has
 * read from a checkpoint.
 *
 * A handler that never calls a step or a wait is never replayed, and needs no history. So notes are
 * held back until the first other entry is written.
 */
import { type Call, toEntry } from './calls.ts';
import type { HistorySync, NewEntry } from './history.ts';
import type { Note } from './replay.ts';

export class EntryWriter {
  readonly #sync: HistorySync;
  readonly #getSeen: () => number;
  /** The notes that are held back, or null once the task has a history. */
  #deferredNotes: NewEntry[] | null;
  #unstoredNotes = 0;

  /** `getSeen` returns how many entries of the history the handler has passed. */
  constructor(sync: HistorySync, getSeen: () => number) {
    this.#sync = sync;
    this.#getSeen = getSeen;
    this.#deferredNotes = sync.length === 0 ? [] : null;
  }

  get hasHistory(): boolean {
    return this.#deferredNotes === null;
  }

  /** Whether a note has been written that the managers have not answered yet. */
  get hasUnstoredNotes(): boolean {
    return this.#unstoredNotes > 0;
  }

  append(
    { name, isCancellable }: Pick<Call, 'name' | 'isCancellable'>,
    fields: Omit<NewEntry, 'name'>,
  ): void {
    this.writeDeferredNotes();
    this.#sync.write({
      seen: this.#getSeen(),
      ...fields,
      name,
      ...(!isCancellable && { nonCancellable: true }),
    });
  }

  note(note: Note, name: string = note.type): void {
    const entry = {
      ...toEntry(note),
      name,
      // This note says up to where the handler's logs have been written, so a replay omits them.
      ...(note.type === 'logged' && { seen: this.#getSeen() }),
    };
    if (this.#deferredNotes === null) this.#writeNote(entry);
    else this.#deferredNotes.push(entry);
  }

  /** Gives the task a history, unless it has one already. */
  writeDeferredNotes(): void {
    const notes = this.#deferredNotes ?? [];
    this.#deferredNotes = null;
    for (const note of notes) this.#writeNote(note);
  }

  #writeNote(entry: NewEntry): void {
    this.#unstoredNotes++;
    this.#sync.write(entry, () => {
      this.#unstoredNotes--;
    });
  }
}
