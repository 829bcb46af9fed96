/*
 * Suppose that 150 children return a megabyte each. A parent that collects those results can exhaust
 * its worker's heap, and then that of every worker on which it continues. So the results that one run
 * of a handler collects have a limit. Results that the handler streams do not count.
 */
import { hasTaskRule } from '../../model/steps/task-rules.ts';
import { RESULTS_TOO_LARGE } from '../../model/steps/undo.ts';
import { stringifyJson } from '../../model/util/json-numbers.ts';
import type { Assignment } from '../../protocol/schemas/workers.ts';
import type { ResultsPage } from '../../protocol/schemas/workflows.ts';
import { limitedBytes } from '../../shared/payload-queries.ts';
import { readProperty } from './describe-thrown.ts';
import { codedError } from './errors.ts';
import type { ResultReader } from './executor.ts';

const MAX_COLLECTED_MIB = 32;

type Result = ResultsPage['results'][number];

/** The name of a call of `runChildren`, or null for the task's dependencies. */
type Source = string | null;

const measureValue = ({ payload, value }: Result): number =>
  limitedBytes(payload ?? stringifyJson(value ?? null));

/** A handler gets only the values of its children, but also the output of its dependencies. */
const measureDependency = (result: Result): number =>
  measureValue(result) + result.id.length + result.output.length + (result.error?.length ?? 0);

export class ResultBudget {
  readonly #maxBytes: number;
  /** A source counts once, even if it is read again, for example by each try of a step. */
  readonly #chargedBytes = new Map<Source, number>();
  #totalBytes = 0;

  constructor(assignment: Assignment) {
    const isBounded = hasTaskRule(assignment, 'boundedResults');
    this.#maxBytes = isBounded ? MAX_COLLECTED_MIB << 20 : Number.POSITIVE_INFINITY;
  }

  /**
   * Returns a reader for one pass through the source. It throws `resultsTooLarge` instead of
   * returning a page that does not fit, so that page is never decoded.
   */
  limit(source: Source, read: ResultReader): ResultReader {
    const measure = source === null ? measureDependency : measureValue;
    let readBytes = 0;

    return async (cursor) => {
      const page = await read(cursor);
      for (const result of page.results) readBytes += measure(result);
      this.#charge(source, readBytes);
      return page;
    };
  }

  #charge(source: Source, bytes: number): void {
    const addedBytes = bytes - (this.#chargedBytes.get(source) ?? 0);
    if (addedBytes <= 0) return;
    if (this.#totalBytes + addedBytes > this.#maxBytes) throw createTooLargeError(source);

    this.#chargedBytes.set(source, bytes);
    this.#totalBytes += addedBytes;
  }
}

export const isResultsTooLarge = (error: unknown): boolean =>
  readProperty(error, 'code') === RESULTS_TOO_LARGE;

function createTooLargeError(source: Source): Error {
  const subject = source === null ? 'its dependencies' : `children '${source}'`;
  const remedy =
    source === null
      ? 'Read them one by one with streamResults(), or stream_results() in Python'
      : `Pass { results: false } to runChildren, and read them with streamResults('${source}') inside a step`;
  return codedError(
    RESULTS_TOO_LARGE,
    `with the results of ${subject}, the handler would hold more than ${MAX_COLLECTED_MIB} MiB of results. ${remedy}. Then retry the task, which will not run the finished tasks again`,
  );
}
