/**
 * A reporter for Node's test runner. It prints one line per file, then the failures, the skips with
 * their reasons, and `N passed, N failed, N skipped`.
 *
 * tap reports each assertion as a test, so only top-level tests are counted. A test of which any
 * part was skipped counts as skipped. The tests of other tiers lack nothing on this machine, so
 * they have their own list, and are not in the totals.
 */
import { relative } from 'node:path';
import type { TestEvent } from 'node:test/reporters';
import { inspect, stripVTControlCharacters } from 'node:util';
import { lacksRequiredTool } from './required-tools.ts';

/** The most lines shown of an error, and of the stderr before it. */
const MAX_LINES = 30;

/** Begins the line that a group writes to stderr when one of its files has ended (group.ts). */
export const FILE_ENDED = 'file ended: ';

/** The reasons for what `make test` leaves out. tap knows the slow tests as skipped. */
export const LEFT_OUT = {
  integrationFiles: 'files for `make check ONLY=integration`',
  slowTests: 'tests for `make check ONLY=slow-cases`',
  slowFiles: 'files for `make check ONLY=slow-cases`',
  e2eFiles: 'files for `make check ONLY=e2e` and `make check ONLY=e2e-extended`',
  longFiles: 'files for other parts of `make check`',
} as const;

/** Begins the list of skipped tests, which `make check` copies into its record. */
export const SKIPPED_HEADING = 'SKIPPED, and so not tested here:\n';

export const isLeftOut = (skip: unknown): skip is string =>
  Object.values<unknown>(LEFT_OUT).includes(skip);

export type Outcome = 'passed' | 'failed' | 'skipped';

interface TestResult {
  readonly file: string;
  readonly outcome: Outcome;
  readonly durationMs: number;
}

const indent = (text: string): string => text.trimEnd().replaceAll(/^/gm, '    ');

const count = (results: readonly TestResult[], outcome: Outcome): number =>
  results.filter((result) => result.outcome === outcome).length;

function formatError(error: unknown): string {
  const { exitCode, signal } = (error ?? {}) as { exitCode?: number; signal?: string };
  if (signal || exitCode) return `its process ended with ${signal ?? `exit code ${exitCode}`}`;

  const cause = error instanceof Error && error.cause !== undefined ? error.cause : error;
  const text = typeof cause === 'string' ? cause : stripVTControlCharacters(inspect(cause));
  const lines = text.split('\n');
  const omitted = lines.length - MAX_LINES;
  return omitted > 0
    ? [...lines.slice(0, MAX_LINES), `... ${omitted} more lines`].join('\n')
    : text;
}

function getStatus(results: readonly TestResult[]): string {
  if (count(results, 'failed') > 0) return 'FAIL';
  return count(results, 'skipped') > 0 ? 'skip' : 'ok';
}

/** The line for the top-level tests of one file. */
export function formatFile(results: readonly TestResult[]): string {
  if (results[0] === undefined) return '';

  const status = getStatus(results);
  const seconds = results.reduce((sum, { durationMs }) => sum + durationMs, 0) / 1000;
  const tests = results.length === 1 ? '1 test' : `${results.length} tests`;
  return `${status.padEnd(4)}  ${results[0].file} (${tests}, ${seconds.toFixed(1)} s)\n`;
}

interface ReportOptions {
  readonly summaryOnly?: boolean;
  /** How many files were not even loaded, by their reason in LEFT_OUT. */
  readonly leftOutFiles?: ReadonlyMap<string, number> | undefined;
}

export default async function* report(
  events: AsyncIterable<TestEvent> | Iterable<TestEvent>,
  { summaryOnly = false, leftOutFiles }: ReportOptions = {},
): AsyncGenerator<string, void> {
  const results: TestResult[] = [];
  const failures: string[] = [];
  const skips: string[] = [];
  const leftOut = new Map(leftOutFiles);
  const stderr = new Map<string, string>();
  const failedFiles = new Set<string>();
  /** The titles of the current test and of those around it, outermost first. */
  const titles: string[] = [];
  let fileResults: TestResult[] = [];
  let outcome: Outcome = 'passed';

  for await (const { type, data } of events) {
    if (type === 'test:start') {
      // After a file has timed out, tap may report the start of a test and never its end. Without
      // this reset, the tests of all later files would be taken for parts of that test.
      if (data.nesting === 0) titles.length = 0;
      titles.push(data.name);
    }
    if (type === 'test:stderr') {
      const file = relative('.', data.file ?? '');
      const lines = `${stderr.get(file) ?? ''}${data.message}`.split('\n');
      stderr.set(file, lines.slice(-MAX_LINES - 1).join('\n'));
    }
    if (type !== 'test:pass' && type !== 'test:fail') continue;

    const file = relative('.', data.file ?? '');
    titles.pop();
    // A slow group filters out the tests that `make test` has run.
    if (data.skip === 'filter: only') continue;
    if (isLeftOut(data.skip)) {
      leftOut.set(data.skip, (leftOut.get(data.skip) ?? 0) + 1);
      continue;
    }

    const title = [...titles, data.name].join(' > ');
    const describe = (text: string): string =>
      `\n  ${title}\n    ${file}:${data.line ?? 1}\n${indent(text)}\n`;

    // tap marks a test as skipped if it checks only by throwing.
    const ranWithoutAssertions = data.skip === true && data.details.duration_ms > 0;
    if (type === 'test:fail' && data.todo === undefined) {
      const { error } = data.details;
      const isRepeat =
        outcome === 'failed' &&
        (error as { failureType?: string }).failureType === 'subtestsFailed';
      if (!isRepeat) failures.push(describe(formatError(error)));
      outcome = 'failed';
    } else if (data.skip !== undefined && !ranWithoutAssertions) {
      const reason = typeof data.skip === 'string' ? data.skip : 'no reason given';
      if (lacksRequiredTool(reason)) {
        failures.push(describe(`skipped, but REQUIRED_TOOLS demands it: ${reason}`));
        outcome = 'failed';
      } else {
        skips.push(`  ${title}: ${reason}\n`);
        if (outcome === 'passed') outcome = 'skipped';
      }
    }
    // Not data.nesting: tap reports a skipped top-level test one level too deep.
    if (titles.length > 0) continue;

    if (fileResults[0]?.file !== file) {
      if (!summaryOnly) yield formatFile(fileResults);
      fileResults = [];
    }
    const result = { file, outcome, durationMs: data.details.duration_ms };
    results.push(result);
    fileResults.push(result);
    if (outcome === 'failed') failedFiles.add(file);
    outcome = 'passed';
  }
  if (!summaryOnly) yield formatFile(fileResults);

  if (failures.length > 0) {
    process.exitCode = 1;
    yield `\nFAILED:\n${failures.join('')}`;
  }
  for (const [file, text] of stderr)
    if (failedFiles.has(file)) yield `\n  the end of the stderr of ${file}:\n${indent(text)}\n`;

  const otherTiers = Array.from(leftOut, ([reason, times]) => `  ${reason}: ${times}\n`).sort();
  if (otherTiers.length > 0) yield `\nOther commands run these:\n${otherTiers.join('')}`;
  if (skips.length > 0) yield `\n${SKIPPED_HEADING}${skips.join('')}`;

  const totals = (['passed', 'failed', 'skipped'] as const).map(
    (each) => `${count(results, each)} ${each}`,
  );
  yield `\n${totals.join(', ')}\n`;
}
