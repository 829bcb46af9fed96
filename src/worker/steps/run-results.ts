/** Reads the results of children and dependencies for one run of a handler. */
import type { DependencyResult, StartedChild } from '../../protocol/handlers.ts';
import { NonRetryableError } from '../executors/errors.ts';
import type { ResultReader } from '../executors/executor.ts';
import { ResultBudget } from '../executors/result-budget.ts';
import { collectResults, decodeResults, readPages, streamResults } from '../executors/results.ts';
import type { Call, StepsHost } from './calls.ts';

export class RunResults {
  readonly #host: StepsHost;
  readonly #budget: ResultBudget;

  constructor(host: StepsHost) {
    this.#host = host;
    this.#budget = new ResultBudget(host.assignment);
  }

  collectDependencies(read: ResultReader): Promise<DependencyResult[]> {
    return collectResults(this.#budget.limit(null, read), this.#host.decode);
  }

  /** The values of the children with this name, in order. */
  async collectValues(name: string): Promise<unknown[]> {
    const values: unknown[] = [];
    const read = this.#budget.limit(name, this.#toReader(name));
    for await (const { value } of streamResults(read, this.#host.decode)) values.push(value);
    return values;
  }

  /** `inTurn` gives each page a fixed place among the answers of steps. */
  async *streamChildren(
    name: string,
    inTurn: <Page>(page: Promise<Page>) => Promise<Page>,
  ): AsyncGenerator<DependencyResult> {
    const read = this.#toReader(name);
    for await (const result of streamResults((cursor) => inTurn(read(cursor)), this.#host.decode)) {
      // The managers hide a child that had not succeeded in time, because it may be retried later.
      yield result.state === 'succeeded' ? result : { ...result, state: 'failed' };
    }
  }

  /** The children that the call's `undo` must reverse. The entry at `entryIndex` has started them. */
  async listStarted({ name, omitsResults }: Call, entryIndex: number): Promise<StartedChild[]> {
    const halfDoneIds = await this.#listHalfDone(entryIndex);
    const read = this.#toReader(name);
    const pages = omitsResults
      ? readPages(read)
      : readPages(this.#budget.limit(name, read), (page) => decodeResults(page, this.#host.decode));

    const started: StartedChild[] = [];
    let index = 0;
    for await (const page of pages) {
      for (const { id, state, value } of page) {
        const hasValue = state === 'succeeded' && !omitsResults;
        if (state === 'succeeded' || halfDoneIds.has(id))
          started.push({ index, id, value: hasValue ? value : undefined });
        index++;
      }
    }

    if (index === 0) throw new NonRetryableError('the children were deleted');
    return started;
  }

  async #listHalfDone(entryIndex: number): Promise<Set<string>> {
    const ids = new Set<string>();
    const read: ResultReader = (cursor) => this.#host.port.readFailedChildren(entryIndex, cursor);
    for await (const page of readPages(read))
      for (const { id, needsUndo } of page) if (needsUndo) ids.add(id);
    return ids;
  }

  #toReader(name: string): ResultReader {
    return (cursor) => this.#host.port.readChildren(name, cursor);
  }
}
