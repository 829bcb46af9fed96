/** What the tests of retries and sagas add to `Story`. */
import { toTemplate } from '../../../src/cluster/commands/workflows/check-submit.ts';
import { readEntry } from '../../../src/cluster/state/steps/records.ts';
import { taskId } from '../../../src/model/ids.ts';
import type { HistoryEntry } from '../../../src/model/steps/history.ts';
import type { Condition, FullSpec, WorkflowSpec } from '../../../src/model/task.ts';
import { must } from '../../../src/model/util/invariant.ts';
import { type Entry, Story, times, withLinks, workflow } from './story.ts';

export const TICK = { type: 'tick' } as const;

export class RetryStory extends Story {
  /** Runs all that the scheduler starts, and returns the ids in order. Only `failing` fail. */
  drain(...failing: string[]): string {
    const started = Object.keys(this.place()).sort();
    for (const id of started) this.end(id, failing.includes(id) ? 'failed' : 'succeeded');
    return started.length === 0 ? '' : `${started.join(' ')} ${this.drain(...failing)}`.trim();
  }

  /** Lets the time pass, and lets the state notice that. */
  pass(ms: number): this {
    return this.wait(ms).accepts(TICK);
  }

  /** The names of the entries that a retry has withdrawn from the history of a task. */
  listWithdrawn(id: string): string[] {
    const entries = this.#readEntries(id);
    const getName = (index = 0): string => {
      const { name, kind, ref } = entries[index] as HistoryEntry;
      return ref === undefined ? name || kind : getName(ref);
    };
    return entries.filter(({ kind }) => kind === 'reopen').map(({ ref }) => getName(ref));
  }

  #readEntries(id: string): HistoryEntry[] {
    const reader = { state: this.state, lookup: this.leader.finished };
    const header = must(this.task(id).status.history, 'the task has a history');
    return times(header.length, (index) => readEntry(reader, header, index).entry);
  }
}

/** Adds a dependency with a condition. */
export const after = (spec: FullSpec, id: string, on: Condition): FullSpec =>
  withLinks(spec, { dependsOn: [...(spec.own.links?.dependsOn ?? []), { id: taskId(id), on }] });

/** Changes the contents of a workflow, such as `failFast`. */
export const withContents = (spec: FullSpec, contents: Partial<WorkflowSpec>): FullSpec =>
  withLinks(spec, { workflow: { ...(spec.own.links?.workflow as WorkflowSpec), ...contents } });

/** The entry with which `owner` starts these children in the workflow `id`. */
export const startChildren = (owner: string, id: string, ...members: FullSpec[]): Entry => ({
  kind: 'children',
  name: id,
  seen: 0,
  children: toTemplate(
    withLinks(workflow(id, ...members), { owner: taskId(owner), stepKey: 'key' }),
  ),
});

export const succeeded = (name: string): Entry => ({ kind: 'step', name, payload: '1' });
export const failed = (name: string): Entry => ({ kind: 'failure', name, error: 'no' });
/** A step begins after the handler has seen all earlier entries, and so has acted on their errors. */
export const begun = (name: string): Entry => ({ kind: 'begin', name, seen: 99 });
/** The same entry inside `nonCancellable`. */
export const undoing = (entry: Entry): Entry => ({ ...entry, nonCancellable: true });
