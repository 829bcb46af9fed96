/**
 * Marks the cases that `make test` skips. They run in `make check ONLY=slow-cases`, and whenever
 * their file is run by its name.
 */
import { join } from 'node:path';
import { LEFT_OUT } from '../runner/reporter.ts';
import t, { type Test } from './exact-tap.ts';

type Body = (t: Test) => unknown;
type Options = { readonly timeout?: number; readonly skip?: string | boolean };

const [, program, firstArgument] = process.argv;
const cases = program === join(import.meta.dirname, '../runner/group.ts') ? firstArgument : 'all';

/** True in the processes of `make test` and of the part `integration` (groups.ts). */
export const isQuick = cases === 'quick';

function test(title: string, ...rest: [Body] | [Options, Body]): void {
  const [options, body] = rest.length === 1 ? [{}, rest[0]] : rest;
  const selection = isQuick ? { skip: LEFT_OUT.slowTests } : { only: t.runOnly, runOnly: false };
  void t.test(title, { ...options, ...selection }, body);
}

/** `slow.test` takes the place of `t.test` for a top-level test that needs over a second of CPU. */
export const slow: { readonly test: typeof test } =
  cases === 'all' ? (t as { test: typeof test }) : { test };
