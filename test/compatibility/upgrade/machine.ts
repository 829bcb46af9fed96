import { cpSync, mkdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import type * as Sdk from '../../../src/client/index.ts';
import { packageRoot } from '../../support/package-root.ts';

export type Release = 'old' | 'new';

export const toOtherRelease = (release: Release): Release => (release === 'old' ? 'new' : 'old');

export function getBuild(variable: string): string {
  const folder = process.env[variable];
  if (folder === undefined)
    throw new Error(`set ${variable} to a built clone, or run make check ONLY=upgrade-baseline`);
  return resolve(folder);
}

export const BUILDS: Record<Release, string> = { old: getBuild('BASE_BUILD'), new: packageRoot() };

/** The script of a build's `quorate` command. */
export const toMain = (build: string): string => join(build, 'dist/bin/quorate.js');

export const importSdk = (release: Release): Promise<typeof Sdk> =>
  import(join(BUILDS[release], 'dist/lib/client.js'));

export const readReleaseNumber = (release: Release): string =>
  JSON.parse(readFileSync(join(BUILDS[release], 'package.json'), 'utf8')).version;

const USER_CODE = [
  'handlers.ts',
  'saga-handlers.ts',
  'value-handlers.ts',
  'all-handlers.ts',
  'agent-app.ts',
];

/** A folder with an installed package and the user's code. It begins with the old release. */
export class Machine {
  readonly folder: string;
  /** The script of its `quorate` command. */
  readonly main: string;

  /** All machines below `parent` write to one ledger there. */
  constructor(parent: string, name: string) {
    this.folder = join(parent, name);
    this.main = join(this.folder, 'quorate/dist/bin/quorate.js');
    mkdirSync(this.folder);
    writeFileSync(join(this.folder, 'package.json'), '{ "type": "module" }');
    for (const file of USER_CODE) cpSync(join(import.meta.dirname, file), join(this.folder, file));
    this.install('old');
  }

  /** Like npm, deletes the files of the previous release while its process still runs. */
  install(release: Release): void {
    const target = join(this.folder, 'quorate');
    rmSync(target, { recursive: true, force: true });
    for (const part of ['package.json', 'deploy', 'dist/bin', 'dist/lib', 'dist/src/dashboard'])
      cpSync(join(BUILDS[release], part), join(target, part), { recursive: true });
    symlinkSync(join(BUILDS[release], 'node_modules'), join(target, 'node_modules'));
    writeFileSync(join(this.folder, 'release'), release);
  }
}
