/**
 * Gives a task the results of the tasks that it depends on. A handler reads them through its
 * context. A program or container gets them in a file, and also in environment variables.
 */
import { appendFile } from 'node:fs';
import { promisify } from 'node:util';
import { parsePayload, RawJson, stringifyJson } from '../../model/util/json-numbers.ts';
import { toMemberVariables, toVariableText } from '../../model/workflow-parameters.ts';
import type { DependencyResult } from '../../protocol/handlers.ts';
import type { Assignment } from '../../protocol/schemas/workers.ts';
import type { ResultsPage } from '../../protocol/schemas/workflows.ts';
import type { Decoder } from '../../shared/payload.ts';
import { decodeToJson, decodeToValues } from '../../shared/payload-holders.ts';
import { readProperty } from './describe-thrown.ts';
import { codedError } from './errors.ts';
import type { ExecutorHooks, ResultReader } from './executor.ts';
import { restoreDates } from './result-dates.ts';
import { VALUE_FILE } from './value-file.ts';

/** The name of the file in which a program or container gets the results of its dependencies. */
export const RESULTS_FILE = 'quorate-results.ndjson';

/** Gives the results of a page the values that a JavaScript handler gets. */
export function decodeResults(page: ResultsPage, decode?: Decoder): void {
  decodeToValues(page, decode);
  for (const result of page.results) {
    if (result.dateRuns === undefined) continue;
    if (result.payloadError === undefined)
      result.value = restoreDates(result.value, result.dateRuns);
    delete result.dateRuns;
  }
}

export async function* streamResults<Value>(
  read: ResultReader | undefined,
  decode?: Decoder,
): AsyncGenerator<DependencyResult<Value>, void, undefined> {
  for await (const page of readPages(read, (encoded) => decodeResults(encoded, decode)))
    yield* page as DependencyResult<Value>[];
}

export async function collectResults<Value>(
  read: ResultReader | undefined,
  decode?: Decoder,
): Promise<DependencyResult<Value>[]> {
  const results: DependencyResult<Value>[] = [];
  for await (const page of readPages(read, (encoded) => decodeResults(encoded, decode)))
    results.push(...(page as DependencyResult<Value>[]));
  return results;
}

/**
 * Throws `resultPurged` if a result is missing. Otherwise a task that adds up its dependencies'
 * results would silently compute a wrong total.
 */
export function requireKept(page: ResultsPage): ResultsPage {
  const purged = page.results.find(({ state }) => state === null);
  if (purged === undefined) return page;
  throw codedError(
    'resultPurged',
    `the result of ${purged.id} was purged before this task needed it: raise the retention of its queue, put both into one workflow, or depend on it with results: false`,
  );
}

export const isResultPurged = (error: unknown): boolean =>
  readProperty(error, 'code') === 'resultPurged';

/**
 * The size limit for all result variables together. Linux allows 128 KiB for one variable, and 2
 * MiB for all.
 */
const MAX_VARIABLE_BYTES = 65_536;

/** Collects the environment variables for results, up to MAX_VARIABLE_BYTES. */
class ResultVariables {
  readonly values: Record<string, string> = {};
  firstOmitted: string | undefined;
  readonly #seenNames = new Set<string>();
  #remainingBytes = MAX_VARIABLE_BYTES;

  add(name: string, text: string): void {
    // If two results map to the same variable, both are left out. Otherwise one member of a
    // workflow could forge the result of another.
    const isDuplicate = this.#seenNames.has(name);
    if (name.length <= this.#remainingBytes) this.#seenNames.add(name);

    const bytes = name.length + Buffer.byteLength(text);
    if (isDuplicate || bytes > this.#remainingBytes || text.includes('\0')) {
      this.#omit(name);
      return;
    }
    this.values[name] = text;
    this.#remainingBytes -= bytes;
  }

  #omit(name: string): void {
    delete this.values[name];
    this.firstOmitted ??= name;
    // The name still counts towards the limit, which keeps `#seenNames` small.
    this.#remainingBytes -= name.length;
  }
}

/**
 * Writes a line of JSON for each result, holding only one page in memory. Returns the environment
 * variables for the results' values. If any variables are left out, a notice on the attempt's
 * stderr names the first of them.
 */
export async function writeResults(
  { workflowId }: Assignment,
  { readResults, output }: Pick<ExecutorHooks, 'readResults' | 'output'>,
  descriptor: number,
): Promise<Record<string, string>> {
  const variables = new ResultVariables();
  const read: ResultReader | undefined =
    readResults && ((cursor) => readResults(cursor).then(requireKept));
  for await (const page of readPages(read, (encoded) =>
    decodeToJson(encoded, { keepsText: true }),
  )) {
    const lines = page.map((result) => `${stringifyJson(result)}\n`);
    await promisify(appendFile)(descriptor, lines.join(''));

    for (const [name, text] of page.flatMap((result) => toVariables(result, workflowId)))
      variables.add(name, text);
  }

  const { firstOmitted } = variables;
  if (firstOmitted !== undefined) {
    const notice = `quorate: ${firstOmitted.slice(0, 200)} is too large, has a NUL or is given twice: read it from $QUORATE_RESULTS_FILE\n`;
    output.write('stderr', Buffer.from(notice));
  }
  return variables.values;
}

/**
 * For example, the value `{ tag: 'v1' }` of the task `build` becomes QUORATE_RESULT_BUILD_TAG=v1.
 * The prefix keeps a result from setting PATH, LD_PRELOAD or any other variable with a meaning.
 */
function toVariables(
  { id, state, value: given }: ResultsPage['results'][number],
  workflowId: string | undefined,
): [name: string, text: string][] {
  const value = given instanceof RawJson ? parsePayload(given.text) : given;
  const isMember = workflowId !== undefined && id.startsWith(`${workflowId}:`);
  const member = isMember ? id.slice(workflowId.length + 1) : id;
  // A name with a colon is an element of an array, or a member of another workflow.
  if (state !== 'succeeded' || value == null || member.includes(':')) return [];

  const isObject = Object.getPrototypeOf(value) === Object.prototype;
  const fields: [string, unknown][] = isObject
    ? Object.entries(value).map(([field, content]) => [`${member}_${field}`, content])
    : [[member, value]];

  return fields.map(([name, content]) => [
    `QUORATE_RESULT_${name.replace(/\W/g, '_').toUpperCase()}`,
    toVariableText(content),
  ]);
}

export async function* readPages(
  read: ResultReader | undefined,
  decode?: (page: ResultsPage) => void,
) {
  let page = await read?.(null);
  while (page !== undefined) {
    decode?.(page);
    yield page.results;
    page = page.cursor === null ? undefined : await read?.(page.cursor);
  }
}

/** The variables for a task's place in a workflow, and for its files, which are in `directory`. */
export function toWorkflowVariables(assignment: Assignment, directory: string) {
  const { hasResults, instance } = assignment;
  return {
    ...toMemberVariables(assignment),
    ...(hasResults === true && { QUORATE_RESULTS_FILE: `${directory}/${RESULTS_FILE}` }),
    ...(instance === undefined && { QUORATE_VALUE_FILE: `${directory}/${VALUE_FILE}` }),
  };
}
