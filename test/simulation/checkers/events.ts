import type { Event } from '../../../src/model/event.ts';
import type { AuditEvent } from '../../../src/protocol/schemas/events.ts';
import { fail } from '../../support/simulated/failure.ts';

const CHECK = 'no event is missed or doubled';

/**
 * Derives the record of changes from the committed log and tracks each reader's position in it. A
 * reader must receive every change exactly once and in order, whichever managers it reads from.
 */
export class EventChecker {
  readonly stats = { read: 0, continued: 0, compacted: 0 };
  readonly #texts: string[] = [];
  readonly #read = new Map<string, number>();

  committed(change: Event): void {
    this.#texts.push(getText(change));
  }

  saw(reader: string, event: AuditEvent): void {
    const at = this.#read.get(reader) ?? 0;
    const preempted = event.preemptedBy && {
      before: JSON.stringify(event.preemptedBy),
      after: 'preempted',
    };
    // The log stores the reason of a skip, and the version of a secret, in place of a former state.
    const before = event.reason ?? event.version?.toString() ?? event.before;
    const text = getText({ ...event, before, ...preempted });
    if (text !== this.#texts[at]) {
      const what = describeMisplaced(this.#texts.lastIndexOf(text), at);
      fail(
        CHECK,
        `${reader} received ${text}, ${what}; the expected change (number ${at}) is ${this.#texts[at] ?? 'not committed yet'}`,
      );
    }

    this.#read.set(reader, at + 1);
    this.stats.read++;
  }

  /** The number of changes that this reader has not received yet. */
  left(reader: string): number {
    return this.#texts.length - (this.#read.get(reader) ?? 0);
  }
}

function describeMisplaced(position: number, expected: number): string {
  if (position === -1) return 'which never happened';
  return position < expected ? 'for the second time' : `skipping ${position - expected} changes`;
}

/** Omits the time, because it is reported as a date and so depends on the managers' clocks. */
const getText = ({
  revision,
  index,
  actor,
  action,
  kind,
  id,
  node,
  handler,
  before,
  after,
}: Event | AuditEvent): string =>
  [revision, index, actor, action, kind, id, node, handler, before, after].join(' ');
