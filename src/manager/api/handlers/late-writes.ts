/*
 * Refuses a write that arrives after its client has moved on.
 *
 * Suppose that a client sends `pause` to a manager that is cut off. The client gets no response,
 * repeats the call at another manager, and later calls `resume`. When the first manager returns, it
 * receives the abandoned request, and would pause the queue again. Two rules prevent that:
 *
 *   1. A leader remembers the latest try of each call that it has begun to carry out, and refuses
 *      the earlier tries of that call.
 *   2. The next leader lacks that memory. So a write names a term, and is refused in other terms.
 *
 * A late try therefore meets either the leader that has seen the repeat, or a later term.
 * docs/decisions/cluster.md#requests-that-arrive-late has the reasons and the limits.
 */

import { QuorateError, WrongTermError } from '../../../protocol/errors.ts';
import {
  type CallTry,
  TERM_HEADER,
  type WriteStamp,
} from '../../../protocol/late-write-headers.ts';
import { isSubmit, type RouteName } from '../../../protocol/routes.ts';
import type { Replica } from '../../replica/replica.ts';
import { type Caller, toCallerKey } from '../../shared/roles.ts';

/** A `RecentTries` remembers at least this many calls, and at most twice as many. */
export const MIN_REMEMBERED_CALLS = 10_000;

/** The latest try of each recent call, by the call's id. */
class RecentTries {
  #newer = new Map<string, number>();
  #older = new Map<string, number>();

  get(id: string): number | undefined {
    return this.#newer.get(id) ?? this.#older.get(id);
  }

  add({ id, tryNumber }: CallTry): void {
    if (this.#newer.size >= MIN_REMEMBERED_CALLS) {
      this.#older = this.#newer;
      this.#newer = new Map();
    }
    this.#newer.set(id, tryNumber);
  }
}

type Role = Pick<Replica, 'isLeader' | 'leader' | 'term'>;

export class LateWrites {
  readonly #replica: Role;
  /** Repeats are kept apart, so that ordinary traffic cannot displace them. */
  readonly #repeats = new RecentTries();
  /** A first try can arrive twice, if a proxy sends the request to a second manager. */
  readonly #firstTries = new RecentTries();

  constructor(replica: Role) {
    this.#replica = replica;
  }

  /** Returns the error for a write that must not be carried out or forwarded, and otherwise null. */
  admit(name: RouteName, { term, call }: WriteStamp, caller: Caller | null): QuorateError | null {
    const replica = this.#replica;
    if (term !== null && this.#isWrongTerm(term))
      return new WrongTermError(
        `the request is for term ${term}, but the cluster is in term ${replica.term}: send it again with the header ${TERM_HEADER}: ${replica.term}. An earlier try may have been carried out`,
        replica.term,
      );

    if (call === null || !replica.isLeader) return null;
    // Otherwise a caller who knows the id of another team's call could have that call refused.
    return this.#admitTry(name, { ...call, id: `${toCallerKey(caller)} ${call.id}` });
  }

  #isWrongTerm(term: number): boolean {
    const replica = this.#replica;
    // After a restore, a client can be ahead. Its term would protect nothing until it is corrected.
    if (replica.isLeader) return term !== replica.term;

    // A follower that is behind lets the leader decide. During an election, the client must get
    // `noLeader`, because repeating the request at once would not help.
    return term < replica.term && replica.leader !== null;
  }

  #admitTry(name: RouteName, call: CallTry): QuorateError | null {
    const latestTry = this.#repeats.get(call.id) ?? this.#firstTries.get(call.id);
    if (latestTry !== undefined && call.tryNumber <= latestTry)
      return new QuorateError(
        'outcomeUnknown',
        `try ${call.tryNumber} of this call was ignored, because try ${latestTry} has already arrived, and may have been carried out: send the call again with a higher number`,
      );

    if (call.tryNumber > 1) this.#repeats.add(call);
    // Submits would soon displace all other calls, and a task's id already reveals a second copy.
    else if (!isSubmit(name)) this.#firstTries.add(call);
    return null;
  }
}
