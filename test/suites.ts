import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { packageRoot } from './support/package-root.js';

/**
 * Where a test file runs. `quick` is `make test`; the others are parts of `make check`:
 * `integration`, `e2e`, `slow-cases`, and for `long` either a part of its own or `long-tests`.
 */
export type Suite = 'quick' | 'integration' | 'slow' | 'e2e' | 'long';

/**
 * The files and folders whose tests play long stories on whole clusters, or try every combination.
 * They would double the time of `make test`, so CI runs them as a separate part on every push.
 */
const INTEGRATION = [
  'test/fixtures/',
  'test/scenarios/',
  'test/sim/',
  'test/unit/backups/retention.',
  'test/unit/cluster/pack-budget.',
  'test/unit/cluster/refusals/',
  'test/unit/manager/api/bodies.',
  'test/unit/manager/api/bulk.',
  'test/unit/manager/api/payloads.',
  'test/unit/manager/api/waits.',
  'test/unit/manager/leadership/',
  'test/unit/manager/replica/idle.',
  'test/unit/manager/security/manifest-roles.',
  'test/unit/manager/security/markers.',
  'test/unit/manager/security/node-handover.',
  'test/unit/manager/security/retry-rights.',
  'test/unit/manager/security/teams.',
  'test/unit/manager/security/tokens.',
  'test/unit/raft/malformed.',
  'test/unit/raft/random.',
  'test/unit/scheduler/groups.',
  'test/unit/scheduler/parking.',
  'test/unit/scheduler/preemption.',
  'test/unit/sdk/aborted-steps.',
  'test/unit/sdk/batches.',
  'test/unit/sdk/in-progress.',
  'test/unit/sdk/prefetch.',
  'test/unit/sdk/saga',
  'test/unit/sdk/step-',
  'test/unit/sdk/workflows.',
  'test/unit/services/',
  'test/unit/deployments/',
  'test/unit/probation/',
  'test/unit/storage/crash.',
  'test/unit/storage/torn-tails.',
  'test/unit/worker/processes.',
];

/** The suite that a compiled file's suffix or folder selects, or null if the file is no test. */
function getSuite(path: string): Suite | null {
  if (path.endsWith('.long.js')) return 'long';
  if (path.endsWith('.slow.test.js')) return 'slow';
  if (!path.endsWith('.test.js')) return null;
  if (path.startsWith('test/e2e/')) return 'e2e';
  return INTEGRATION.some((prefix) => path.startsWith(prefix)) ? 'integration' : 'quick';
}

/** The compiled files of a suite, sorted, and relative to dist/. */
export function listTests(suite: Suite): string[] {
  return readdirSync(join(packageRoot(), 'dist/test'), { recursive: true, encoding: 'utf8' })
    .map((name) => `test/${name}`)
    .filter((path) => getSuite(path) === suite)
    .sort();
}
