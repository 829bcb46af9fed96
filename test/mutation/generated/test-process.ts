/**
 * The child process of run.ts. It runs single tests from several files in the given order, because
 * loading the product costs more than most tests. It reports on descriptor 3.
 */
import { readFileSync, writeFileSync, writeSync } from 'node:fs';
import { flushCompileCache } from 'node:module';
import t, { type Test } from '../../support/exact-tap.ts';
import type { Job, TestResult } from './run.ts';
import { noted } from './switches.ts';

type Declaration = [title: string, ...rest: unknown[]];

const { REACHED_FAULTS_FILE } = process.env;
const runTest = t.test.bind(t) as (...declaration: Declaration) => ReturnType<Test['test']>;
const declarations = new Map<string, Declaration[]>();

/** Imports a test file, and returns its top-level tests without running them. */
async function load(file: string): Promise<Declaration[]> {
  const declared = declarations.get(file) ?? [];
  declarations.set(file, declared);
  // A teardown would end tap after the first test. The parent removes all files and processes.
  Object.assign(t, {
    test: async (...declaration: Declaration) => void declared.push(declaration),
    teardown: () => {},
    setTimeout: () => {},
  });
  await import(`../../../${file}`);

  // Node.js would save its compile cache on exit, but the parent kills this process.
  flushCompileCache();
  return declared;
}

/** Returns the faults that would have changed a value since the last call. */
function takeReached(): string[] {
  if (REACHED_FAULTS_FILE === undefined) return [];
  const ids = readFileSync(REACHED_FAULTS_FILE, 'utf8').split('\n').filter(Boolean);
  writeFileSync(REACHED_FAULTS_FILE, '');
  noted.clear();
  return ids;
}

for (const job of JSON.parse(readFileSync(0, 'utf8')) as Job[]) {
  const declared = await load(job.file);
  const reachedOnLoad = takeReached();

  for (const [index, declaration] of declared.entries()) {
    if (job.index !== undefined && job.index !== index) continue;
    const cpuBefore = process.cpuUsage();
    const startedAt = performance.now();
    const outcome = await runTest(...declaration);
    const { user, system } = process.cpuUsage(cpuBefore);

    const result: TestResult = {
      file: job.file,
      index,
      title: declaration[0],
      hasPassed: outcome?.ok ?? true,
      cpuMs: Math.round((user + system) / 1000),
      wallMs: Math.round(performance.now() - startedAt),
      reached: [...reachedOnLoad, ...takeReached()],
    };
    writeSync(3, `${JSON.stringify(result)}\n`);
  }
}
writeSync(3, 'null\n');
