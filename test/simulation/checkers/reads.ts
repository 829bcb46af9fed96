import type { TaskView } from '../../../src/protocol/schemas/tasks.ts';
import { fail } from '../../support/simulated/failure.ts';
import { canonical } from './ledger.ts';

/**
 * A task's value from `revision` on. `text` is the view as JSON, or null if the task no longer
 * existed.
 */
interface Version {
  readonly revision: number;
  readonly text: string | null;
  readonly state: string;
}

/**
 * Checks that reads are linearizable per task: a read must return a value that the task had between
 * the read's start and end. `committed` is the highest commit index known to any manager at a given
 * moment. A read that starts then must not see anything older.
 */
export class ReadChecker {
  readonly stats = { reads: 0, notFound: 0, waited: 0 };
  readonly #versions = new Map<string, Version[]>();

  /** Called for every change, in revision order. */
  changed(id: string, revision: number, view: TaskView | null): void {
    let versions = this.#versions.get(id);
    if (versions === undefined) {
      versions = [];
      this.#versions.set(id, versions);
    }

    const version = {
      revision,
      text: view === null ? null : getText(view),
      state: view?.state ?? 'gone',
    };
    const last = versions[versions.length - 1];
    if (last !== undefined && last.revision >= revision) {
      if (last.revision === revision && last.text === version.text) return;
      fail(
        'records',
        `${id} changed from ${last.state} to ${version.state} without a new revision: ${last.revision}, then ${revision}`,
      );
    }
    versions.push(version);
  }

  /** Checks a linearizable read. A null `view` means taskNotFound. */
  saw(
    id: string,
    view: TaskView | null,
    committedAtStart: number,
    committedAtEnd: number,
    who: string,
  ): void {
    this.stats.reads++;
    const versions = this.#versions.get(id) ?? [];
    let newest: Version | null = null;
    for (const version of versions) if (version.revision <= committedAtStart) newest = version;

    if (view === null) {
      this.stats.notFound++;
      if (newest === null || newest.text === null) return;
      const wasRemovedMeanwhile = versions.some(
        ({ text, revision }) =>
          text === null && revision > committedAtStart && revision <= committedAtEnd,
      );
      if (wasRemovedMeanwhile) return;
      fail(
        'linearizable reads',
        `${who} did not find ${id}, but it was ${newest.state} at revision ${newest.revision}, and the commit index was ${committedAtStart} when the read began`,
      );
    } else {
      if (view.revision > committedAtEnd)
        fail(
          'linearizable reads',
          `${who} saw ${id} at revision ${view.revision}, but the commit index was only ${committedAtEnd}`,
        );

      const seen = versions.find((version) => version.revision === view.revision);
      if (seen === undefined || seen.text === null)
        fail(
          'linearizable reads',
          `${who} saw ${id} ${view.state} at revision ${view.revision}, where it did not change: ${JSON.stringify(versions)}`,
        );
      if (!same(seen, view))
        fail(
          'linearizable reads',
          `${who} saw a value of ${id} at revision ${view.revision} that differs from the log: ${JSON.stringify(view).slice(0, 600)}`,
        );
      if (newest !== null && newest.revision > seen.revision)
        fail(
          'linearizable reads',
          `${who} saw ${id} ${view.state} at revision ${seen.revision}, but it was ${newest.state} at revision ${newest.revision}, and the commit index was ${committedAtStart} when the read began`,
        );
    }
  }

  /** Checks that a listed task has the value it had at the list's revision. */
  sawAt(view: TaskView, revision: number, who: string): void {
    let newest: Version | null = null;
    for (const version of this.#versions.get(view.id) ?? [])
      if (version.revision <= revision) newest = version;
    if (newest === null || !same(newest, view))
      fail(
        'linearizable reads',
        `${who} saw ${view.id} ${view.state} of ${view.revision} in a list of revision ${revision}; it was ${newest === null ? 'not there' : `${newest.state} of ${newest.revision}`}`,
      );
  }

  /**
   * Checks a complete, unfiltered list. It must contain every task that existed when the call began
   * and was not forgotten since.
   */
  sawAll(
    views: readonly TaskView[],
    committedAtStart: number,
    committedAtEnd: number,
    who: string,
  ): void {
    const ids = new Set(views.map(({ id }) => id));
    if (ids.size !== views.length)
      fail('linearizable reads', `${who} got a list that holds a task twice`);

    for (const [id, versions] of this.#versions) {
      let newest: Version | null = null;
      for (const version of versions)
        if (
          version.revision <= committedAtStart ||
          (version.text === null && version.revision <= committedAtEnd)
        )
          newest = version;
      if (newest !== null && newest.text !== null && !ids.has(id))
        fail(
          'linearizable reads',
          `${who} got a list without ${id}, which was ${newest.state} at revision ${newest.revision}; the commit index was ${committedAtStart}`,
        );
    }
  }

  /** Checks a stale read, which may return any value that the task ever had. */
  sawStale(id: string, view: TaskView | null, committedAtEnd: number, who: string): void {
    if (view === null) return;
    const seen = (this.#versions.get(id) ?? []).find(
      (version) => version.revision === view.revision,
    );
    if (view.revision > committedAtEnd || seen === undefined || !same(seen, view))
      fail(
        'stale reads',
        `${who} saw ${id} ${view.state} at revision ${view.revision}, a value that was never committed`,
      );
  }
}

/**
 * Omits dates, because a clock correction changes them without changing the task. The state checker
 * compares the underlying times. The pending reason and `retrying`, too, change without the task, and
 * `canChange` depends on the caller.
 */
const getText = (view: TaskView): string =>
  JSON.stringify(view, (name, value) =>
    DATES.has(name) || ADDED_BY_API.has(name) ? undefined : value,
  );
// EXCUSE(fields-outside-the-log)
const ADDED_BY_API: ReadonlySet<string> = new Set([
  'pendingReason',
  'retrying',
  'canChange',
  'subtasks',
]);
const DATES: ReadonlySet<string> = new Set([
  'submittedAt',
  'retriedAt',
  'finishedAt',
  'assignedAt',
  'startedAt',
  'finishedAt',
  'backoffUntil',
  'quarantinedUntil',
  'stuckAt',
  'runAt',
  'startDeadline',
  'deadline',
  'correctedMs',
]);

/** Compares by value, because a JSON round trip can occasionally reorder fields. */
function same(version: Version, view: TaskView): boolean {
  if (version.text === null) return false;
  const text = getText(view);
  return (
    version.text === text || canonical(JSON.parse(version.text)) === canonical(JSON.parse(text))
  );
}
