import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

/** The environment in which a child reports its tests to the runner of this process. */
export const getRerunEnv = (): NodeJS.ProcessEnv => ({
  ...process.env,
  // Importing tap has changed this, so that a child would print text, which the runner ignores.
  ...(process.env.NODE_TEST_CONTEXT === undefined ? null : { NODE_TEST_CONTEXT: 'child-v8' }),
});

/**
 * Runs the test file again in a private mount namespace, whose mounts end with it. Returns only in
 * that run, where DISKS_IN names a temporary directory for mount points.
 */
export function enterMountNamespace(file: string): void {
  if (process.env.DISKS_IN !== undefined) return;
  const directory = mkdtempSync(join(tmpdir(), 'quorate-disks-'));
  const { status } = spawnSync('unshare', ['--mount', process.execPath, file], {
    stdio: 'inherit',
    env: { ...getRerunEnv(), DISKS_IN: directory },
  });
  rmSync(directory, { recursive: true, force: true });
  process.exit(status ?? 1);
}
