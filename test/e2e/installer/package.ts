/** Packs a build, writes cluster.yaml, and runs the command as the user of a bed does. */
import { execFileSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { packageRoot } from '../../support/package-root.ts';
import type { Bed, Machine, Result } from './bed.ts';

export const QUORATE = join(packageRoot(), 'dist/bin/quorate.js');

export interface PackOptions {
  /** The folder of the build. Default: this one. */
  readonly root?: string;
  /** Replaces the version in package.json. */
  readonly version?: string;
  /** Files that are added or replaced, by their paths in the package. */
  readonly files?: Readonly<Record<string, string>>;
}

/** Writes the parts of a package that run on a machine to `path`. It is much faster than `npm pack`. */
export function packBuild(path: string, options: PackOptions = {}): string {
  const { root = packageRoot(), version, files } = options;
  const manifest = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8'));
  const own = {
    'package.json': JSON.stringify({ ...manifest, ...(version && { version }) }),
    ...files,
  };

  const folder = mkdtempSync(join(tmpdir(), 'package-'));
  for (const [name, text] of Object.entries(own)) {
    mkdirSync(dirname(join(folder, name)), { recursive: true });
    writeFileSync(join(folder, name), text);
  }

  const built = ['dist/bin', 'dist/lib', 'dist/src/dashboard', 'deploy'];
  const flags = ['-I', 'gzip -1', '--transform', 's,^,package/,'];
  execFileSync('tar', [
    '-cf',
    path,
    ...flags,
    '-C',
    root,
    ...built,
    '-C',
    folder,
    ...Object.keys(own),
  ]);
  rmSync(folder, { recursive: true });
  return path;
}

export interface Entry {
  readonly machine: Machine;
  readonly role?: 'agent' | 'manager' | 'worker';
  readonly settings?: object;
  readonly ssh?: string;
  readonly address?: string;
}

/** Writes cluster.yaml into the user's home. `top` needs `package`. The machines get this Node.js. */
export function writeClusterFile(bed: Bed, top: object, entries: readonly Entry[]): void {
  const machines = Object.fromEntries(
    entries.map(({ machine: { name, ssh, address }, ...rest }) => [
      name,
      { ssh, address, ...rest },
    ]),
  );
  const file = { node: process.execPath, ...top, machines };
  writeFileSync(join(bed.home, 'cluster.yaml'), JSON.stringify(file, null, 2));
}

export const runQuorate = (bed: Bed, ...args: string[]): Promise<Result> =>
  bed.run(process.execPath, [QUORATE, ...args]);

export const applyCluster = (bed: Bed, ...flags: string[]): Promise<Result> =>
  runQuorate(bed, 'cluster', 'apply', 'cluster.yaml', ...flags);
