import { appendFile } from 'node:fs';
import { promisify } from 'node:util';
import { stringifyJson } from '../../model/json-numbers.js';
import type { DependencyResult } from '../../protocol/handlers.js';
import type { Assignment } from '../../protocol/schemas/workers.js';
import type { ResultReader } from './executor.js';

/** The name of the file in which a program or container gets the results of its dependencies. */
export const RESULTS_FILE = 'quorate-results.ndjson';

export async function* streamResults<Value>(
  read: ResultReader | undefined,
): AsyncGenerator<DependencyResult<Value>, void, undefined> {
  for await (const page of readPages(read)) yield* page as DependencyResult<Value>[];
}

export async function collectResults<Value>(
  read: ResultReader | undefined,
): Promise<DependencyResult<Value>[]> {
  const results: DependencyResult<Value>[] = [];
  for await (const page of readPages(read)) results.push(...(page as DependencyResult<Value>[]));
  return results;
}

/** Writes a line of JSON for each result, and holds one page in memory. */
export async function writeResults(read: ResultReader, descriptor: number): Promise<void> {
  for await (const page of readPages(read))
    await promisify(appendFile)(
      descriptor,
      page.map((each) => `${stringifyJson(each)}\n`).join(''),
    );
}

async function* readPages(read: ResultReader | undefined) {
  for (let page = await read?.(null); page !== undefined; ) {
    yield page.results;
    page = page.cursor === null ? undefined : await read?.(page.cursor);
  }
}

/** The variables of a task in an array or with dependencies. `directory` has the file of results. */
export const toWorkflowVariables = ({ arrayIndex, hasResults }: Assignment, directory: string) => ({
  ...(arrayIndex === undefined ? null : { QUORATE_ARRAY_INDEX: String(arrayIndex) }),
  ...(hasResults === true ? { QUORATE_RESULTS_FILE: `${directory}/${RESULTS_FILE}` } : null),
});
