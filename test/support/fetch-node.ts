import { spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { packageRoot } from './package-root.ts';

/**
 * The folder with the newest `node` of a release, fetched from npm once and kept in .out; null if
 * npm cannot fetch it.
 */
export function fetchNode(release: number, platform = process.platform): string | null {
  const isWindows = platform === 'win32';
  const name = `node-${isWindows ? 'win' : platform}-${process.arch}`;
  const project = join(packageRoot(), '.out', `node-${isWindows ? 'win-' : ''}${release}`);
  const bin = join(project, 'node_modules', name, 'bin');
  if (existsSync(join(bin, isWindows ? 'node.exe' : 'node'))) return bin;

  mkdirSync(project, { recursive: true });
  writeFileSync(join(project, 'package.json'), '{"private": true}\n');
  const { status } = spawnSync(
    'npm',
    [
      'install',
      '--no-audit',
      '--no-fund',
      '--fetch-retries=1',
      '--loglevel=error',
      // npm otherwise refuses a package for another system.
      ...(platform === process.platform ? [] : ['--force']),
      `${name}@${release}`,
    ],
    {
      cwd: project,
      stdio: ['ignore', 'ignore', 'inherit'],
    },
  );
  return status === 0 ? bin : null;
}
