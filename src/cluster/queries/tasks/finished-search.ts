/*
 * Finds the finished tasks that may match a filter, without decoding the others. Suppose that a
 * user lists the group `acme` among a million finished tasks. Decoding all of them would take many
 * seconds, so the search narrows them down in three steps, beginning with the cheapest:
 *
 * 1. The summary of a pack is in memory. If it rules the group out, the pack is not read.
 * 2. If the pack's record does not contain `"acme"` as a group, nothing in the record is parsed.
 * 3. Each task is one line of that record, and only the lines that contain the group are decoded.
 *
 * - A step may keep a task that does not match, but must never drop a task that does. The caller
 *   decides with `matches` and `containsText` (list.ts).
 * - Teams share packs. If a caller is limited to some queues, neither its cursor nor the time of its
 *   request may reveal whether another team's task contains a guessed text. So that caller's
 *   search uses no hashes, takes step 2 only if the whole pack is the caller's own, and looks only at
 *   the caller's own lines in step 3.
 *
 * Without these steps, a search for a text takes 15 times as long (`read` in bench/width.ts).
 *
 * PERF: records are searched as Latin-1 strings, which have one character for each byte. Making
 * such a string is a plain copy, and searching it needs no call into Node.js for each line.
 */

import { canSee, EVERYTHING, inScope } from '../../../model/access/scope.ts';
import type { FullTask } from '../../../model/task.ts';
import { listStoredWords } from '../../../model/tasks/error-text.ts';
import { matchesKind } from '../../../model/tasks/kind.ts';
import { foldCase } from '../../../model/text/fold-case.ts';
import { REFERENCE_MARK } from '../../codec/payload.ts';
import { holdsTask } from '../../codec/records.ts';
import { type FinishedTasks, type RecordLookup, readPackIf } from '../../state/tasks/finished.ts';
import type { FinishedPack } from '../../state/tasks/finished-pack.ts';
import {
  handlerHash,
  hasHash,
  hasShortHash,
  labelHash,
  type PackSummary,
  type SlotGroup,
  toShortHash,
  uniqueKeyHash,
} from '../../state/tasks/pack-header.ts';
import { compactJson, escapeForJson, type TaskQuery } from './list.ts';

type KindAndQueue = Pick<SlotGroup, 'kind' | 'queue'>;

export class FinishedSearch {
  readonly #filter: TaskQuery;
  readonly #hashes: readonly number[];
  readonly #shortHashes: readonly string[];
  readonly #fields: readonly RegExp[];
  readonly #text: TextSearch | null;
  /** PERF: a scope can have 32 patterns, and is asked about every slot. */
  readonly #scopeByQueue = new Map<string, boolean>();

  constructor(filter: TaskQuery) {
    const { group, nodeId, text } = filter;
    this.#filter = filter;
    this.#hashes = listHashes(filter);
    this.#shortHashes = [group, nodeId].filter((name) => name !== null).map(toShortHash);
    this.#fields = listStoredFields(filter).map((field) => toPattern([field]));
    this.#text =
      text === null || LONE_SURROGATE.test(text) ? null : new TextSearch(text, filter.ignoreCase);
  }

  /**
   * Steps 1 and 2. Returns null if no slot of the pack can lead to a matching task. The marker that a
   * retry has left in a slot counts only with `followsRetries`.
   */
  readPack(
    finished: FinishedTasks,
    head: PackSummary,
    lookup: RecordLookup,
    { followsRetries = false } = {},
  ): FinishedPack | null {
    const { scope, state, sinceMs, untilMs } = this.#filter;
    if (head.untilMs < sinceMs || head.fromMs > untilMs) return null;

    // A retried task has left its line, and may have another state, node or result by now.
    const hasRetriedTask = followsRetries && head.groups.some((group) => group.state === 'retried');
    const mayHaveState = (slot: SlotGroup): boolean =>
      slot.state === 'retried'
        ? followsRetries
        : holdsTask(slot.state) && (state === null || slot.state === state);
    if (!head.groups.some((group) => mayHaveState(group) && this.#coversSlot(group))) return null;

    const seesAllTasks = scope === EVERYTHING;
    if (seesAllTasks && !this.#hashes.every((hash) => hasHash(head, hash))) return null;

    const maySkip = this.#testsContent && !hasRetriedTask;
    const lacksHash = (hash: string): boolean => !hasShortHash(head, hash);
    if (maySkip && seesAllTasks && this.#shortHashes.some(lacksHash)) return null;

    const testsWholePack = maySkip && head.groups.every((group) => this.#isSurelyVisible(group));
    const isWanted = (lines: Buffer): boolean =>
      !testsWholePack || this.#mayBeInLines(lines.toString('latin1'));
    return readPackIf(finished, head.first, lookup, isWanted);
  }

  /**
   * Step 3. Returns a function that decodes the task at an offset of the pack, or gives null if no
   * task there can match. A page may need only a few tasks of a pack, so none is decoded in advance.
   */
  createDecoder(pack: FinishedPack): (offset: number) => FullTask | null {
    const { scope, state } = this.#filter;
    const lines = this.#testsContent ? pack.lines.toString('latin1').split('\n') : [];

    const { states, kinds, queues } = pack.header;
    const isCandidate = (offset: number): boolean => {
      if (!holdsTask(states[offset])) return false;

      const slot = { kind: kinds[offset], queue: queues[offset] } as KindAndQueue;
      if ((state !== null && states[offset] !== state) || !this.#coversSlot(slot)) return false;

      const testsLine = this.#testsContent && this.#isSurelyVisible(slot);
      return !testsLine || this.#mayBeInLine(lines[offset] ?? '');
    };

    return (offset) => {
      const task = isCandidate(offset) ? pack.getTask(offset) : null;
      return task !== null && canSee(scope, task) ? task : null;
    };
  }

  /** Whether the filter and the caller's scope allow a task of this kind and queue. */
  #coversSlot({ kind, queue }: KindAndQueue): boolean {
    const filter = this.#filter;
    if (!matchesKind(filter.kind, kind)) return false;
    if (filter.queue !== null && queue !== filter.queue) return false;
    // Who may see a workflow depends on the queues of its members, which only its line has.
    return kind === 'workflow' || this.#isInScope(queue);
  }

  #isSurelyVisible({ kind, queue }: KindAndQueue): boolean {
    return this.#filter.scope === EVERYTHING || (kind !== 'workflow' && this.#isInScope(queue));
  }

  #isInScope(queue: string): boolean {
    return this.#scopeByQueue.getOrInsertComputed(queue, () => inScope(this.#filter.scope, queue));
  }

  get #testsContent(): boolean {
    return this.#fields.length > 0 || this.#text !== null;
  }

  #mayBeInLines(lines: string): boolean {
    return hasAll(lines, this.#fields) && (this.#text?.mayBeInLines(lines) ?? true);
  }

  #mayBeInLine(line: string): boolean {
    return hasAll(line, this.#fields) && (this.#text?.mayBeInLine(line) ?? true);
  }
}

/** Half of a character such as an emoji. It matches in a string, but has no bytes of its own. */
const LONE_SURROGATE = /\p{Surrogate}/u;

/** Tells from encoded tasks whether `containsText` could find a text in them. */
class TextSearch {
  readonly #wholeText: RegExp;
  readonly #words: readonly RegExp[];
  readonly #ignoreCase: boolean;

  constructor(given: string, ignoreCase: boolean) {
    const text = ignoreCase ? foldCase(given) : given;
    this.#ignoreCase = ignoreCase;
    this.#wholeText = toPattern([text, compactJson(text)].flatMap(listStoredForms));
    // PERF: a long word is probably rare, so testing it first spares the other tests.
    this.#words = listStoredWords(text)
      .sort((a, b) => b.length - a.length)
      .map((word) => toPattern(listStoredForms(word)));
  }

  mayBeInLines(lines: string): boolean {
    return hasAll(this.#fold(lines), this.#words) || refersToPayload(lines);
  }

  mayBeInLine(line: string): boolean {
    if (refersToPayload(line)) return true;
    const folded = this.#fold(line);
    if (!hasAll(folded, this.#words)) return false;

    // A command line and a stack trace are stored in pieces, so only their words can be tested.
    // Elsewhere the words are too little: the 17 of `"userId": 17` is also part of many times.
    const isHandler = line.endsWith('\t');
    return !isHandler || this.#wholeText.test(folded) || STRUCTURED_ERRORS.test(line);
  }

  #fold(lines: string): string {
    if (!this.#ignoreCase) return lines;
    const text = Buffer.from(lines, 'latin1').toString();
    return Buffer.from(foldCase(text)).toString('latin1');
  }
}

const STRUCTURED_ERRORS = /"errors":/;

/**
 * Whether a reference stands in the place of an input or of a result (codec/packing.ts). A payload is
 * stored outside the pack, so the payload may contain a text that the lines lack.
 */
function refersToPayload(lines: string): boolean {
  let offset = lines.indexOf(REFERENCE_MARK);
  while (offset >= 0) {
    if (lines.endsWith('\t', offset) || lines.endsWith('"payload":"', offset)) return true;
    offset = lines.indexOf(REFERENCE_MARK, offset + 1);
  }
  return false;
}

/**
 * An input is stored as it is, and every other text is stored inside a JSON string. So a string
 * inside of a result, which is JSON itself, is escaped twice.
 */
function listStoredForms(text: string): string[] {
  const escaped = escapeForJson(text);
  return [text, escaped, escapeForJson(escaped)];
}

/** The pieces of JSON that the line of a matching task must contain (codec/task-record.ts). */
function listStoredFields({ group, nodeId, serviceId, handler, key, label }: TaskQuery): string[] {
  const toMember = (name: string, value: string): string =>
    `${JSON.stringify(name)}:${JSON.stringify(value)}`;

  const fields: string[] = [];
  // An empty name may be a default, and a record leaves the defaults out.
  if (group) fields.push(toMember('group', group));
  if (label !== null) fields.push(toMember(label.name, label.value));
  for (const name of [key, nodeId, serviceId, handler]) {
    if (name) fields.push(JSON.stringify(name));
  }
  return fields;
}

/** A pack's summary has the hashes of its handlers, keys and labels. These must be among them. */
function listHashes({ handler, key, label }: TaskQuery): number[] {
  const hashes: number[] = [];
  if (handler !== null) hashes.push(handlerHash(handler));
  if (key !== null) hashes.push(uniqueKeyHash(key));
  if (label !== null) hashes.push(labelHash(label.name, label.value));
  return hashes;
}

/** The beginning of a text is selective enough, and bounds the work for each byte of a record. */
const MAX_PATTERN_BYTES = 96;

/**
 * A pattern that finds the UTF-8 bytes of any of these texts in a Latin-1 string. PERF: `includes`
 * stops at each occurrence of a text's first character, which in JSON is often a quotation mark.
 * Without the parentheses, V8 would search in that way too, instead of compiling the pattern.
 */
function toPattern(texts: readonly string[]): RegExp {
  const toEscapes = (text: string): string =>
    Buffer.from(text).toString('hex', 0, MAX_PATTERN_BYTES).replace(/../g, '\\x$&');
  return new RegExp(`(${[...new Set(texts)].map(toEscapes).join('|')})`);
}

const hasAll = (lines: string, patterns: readonly RegExp[]): boolean =>
  patterns.every((pattern) => pattern.test(lines));
