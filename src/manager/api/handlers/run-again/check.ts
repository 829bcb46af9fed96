/**
 * Takes the tasks of one call through the table of reasons, in three steps: `add` each task, `search`
 * the finished tasks, and then ask `findRefusal`.
 */

import type { Task } from '../../../../model/task.ts';
import type { Replica } from '../../../replica/replica.ts';
import type { Caller } from '../../../shared/roles.ts';
import type { Refusal } from '../bulk/change.ts';
import type { Search } from '../bulk/selection.ts';
import { describeRejection } from '../rejections.ts';
import { type Candidate, Facts, type Retry, type RetryOptions, type Way } from './facts.ts';
import { REASONS, type Reason, type Verdict } from './reasons.ts';

export class RunAgainCheck {
  readonly #facts: Facts;
  readonly #reasons: readonly Reason[];

  constructor(replica: Replica, caller: Caller | null, way: Way) {
    this.#facts = new Facts(replica, caller, way);
    this.#reasons = Object.values<Reason>(REASONS).filter(({ ways }) => ways.includes(way));
  }

  /** Adding a task again replaces what was known about it. */
  add(task: Task, options: RetryOptions): Candidate {
    const facts = this.#facts;
    const candidate = facts.gather(task, options);
    const refusal = this.#ask(candidate, ({ check }) =>
      check?.(facts.reader, task, options, facts),
    );

    candidate.ownRefusal = refusal;
    if (options.fresh) facts.plans.set(task.id, 'fresh');
    else facts.plans.set(task.id, refusal === null ? 'plain' : null);
    return candidate;
  }

  /** Does the reading for `findRefusal` in slices. */
  async *search(): Search {
    while (this.#facts.outdated.searchPage() || this.#facts.rollbacks.searchPage()) yield;
  }

  /** Like `search`, for a caller that has no slices of its own. */
  async searchAll(): Promise<void> {
    const { replica } = this.#facts;
    for await (const _ of this.search()) {
      await replica.work.resume('request');
      if (replica.isReplacing) await replica.read();
    }
  }

  /** Says why the task must not run again now, or returns null. */
  findRefusal(candidate: Candidate): Refusal | null {
    if (candidate.ownRefusal !== null) return candidate.ownRefusal;
    return this.#ask(candidate, ({ afterSearch }) => afterSearch?.(this.#facts, candidate));
  }

  /** The command for a task that has passed the check. */
  toCommand({ id, options, workflow }: Candidate): Retry {
    const facts = this.#facts;
    // `apply` would also refuse a named child whose parent only awaits the repair of its children.
    const unlessGivenUp =
      workflow !== null &&
      !(facts.isNamed && (options.afterRollback || facts.findGivenUp(workflow, false) !== null));
    return { type: 'retry', taskId: id, ...options, ...(unlessGivenUp && { unlessGivenUp }) };
  }

  #ask(
    { id, options }: Candidate,
    decide: (reason: Reason) => Verdict | undefined,
  ): Refusal | null {
    const { replica, caller, isCopy } = this.#facts;
    for (const reason of this.#reasons) {
      const verdict = reason.override && options[reason.override] ? null : decide(reason);
      if (verdict == null) continue;
      if ('message' in verdict) return verdict;

      if (isCopy && verdict.code === 'retryRejected') {
        // The dashboard knows by this code that it can offer to override the refusal.
        const code = reason.override ? 'retryRejected' : 'invalidRequest';
        return { code, message: `task ${id} cannot be rerun, because ${verdict.reason}` };
      }
      const command = { type: 'retry', taskId: id, ...options } as const;
      return describeRejection(verdict, { replica, command, caller });
    }
    return null;
  }
}
