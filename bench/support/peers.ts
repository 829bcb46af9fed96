/** The peers' load processes, in bench/peers (their packages are not ours). */
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { packageRoot } from '../../test/support/package-root.ts';
import { Remote } from '../../test/support/processes.ts';

const folder = join(packageRoot(), 'bench', 'peers');
export const peersInstalled = (): boolean =>
  existsSync(join(folder, 'node_modules', '.package-lock.json'));

/** Null where `make bench` did not install the peers' packages. */
export function peer<Request, Reply>(
  script: 'bullmq.mjs' | 'dbos.mjs' | 'pg-boss.mjs' | 'rabbitmq.mjs' | 'restate.mjs',
): Remote<Request, Reply> | null {
  if (!peersInstalled()) return null;
  return new Remote<Request, Reply>(process.execPath, [join(folder, script)], folder);
}
