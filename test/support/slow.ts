/**
 * Marks the cases that `make test` skips. They run in `make check ONLY=slow-cases`, and whenever
 * their file is run directly, as mutants and `make test-file` do.
 */
import { basename, dirname } from 'node:path';
import { LEFT_OUT } from '../runner/reporter.ts';
import t, { type Test } from './exact-tap.ts';

type Body = (t: Test) => unknown;
type Options = { readonly timeout?: number; readonly skip?: string | boolean };

const folder = basename(dirname(process.argv[1] ?? ''));

/** True in the processes of `make test` and of the part `integration` (groups.ts). */
export const isQuick = folder === 'groups' || folder === 'integration-groups';

function test(title: string, ...rest: [Body] | [Options, Body]): void {
  const [options, body] = rest.length === 1 ? [{}, rest[0]] : rest;
  const selection = isQuick ? { skip: LEFT_OUT.slowTests } : { only: t.runOnly, runOnly: false };
  void t.test(title, { ...options, ...selection }, body);
}

/** `slow.test` takes the place of `t.test` for a top-level test that needs over a second of CPU. */
export const slow: { readonly test: typeof test } =
  isQuick || folder === 'slow-groups' ? { test } : (t as { test: typeof test });
