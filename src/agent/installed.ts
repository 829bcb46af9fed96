/** Finds a dependency that the thread loads late, when a deployment may have replaced the packages. */
import { existsSync, lstatSync, readFileSync, realpathSync, rmSync, statSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { readLinkText, writeLinkText } from '../../system/entries.js';
import { packageRoot } from '../shared/package.js';
import { getAgentFolder, toRealPath } from './files.js';

export const LATE_PACKAGES: readonly string[] = ['fastify', 'prom-client'];

const getRecord = (dataDir: string): string => join(getAgentFolder(dataDir), 'package');
/** Without a prefix, the record would be a link that a copy of the directory might follow. */
const PREFIX = 'in ';

/** Tells the older agents of the directory where the newest is installed. */
export function recordInstallation(dataDir: string): void {
  try {
    rmSync(getRecord(dataDir), { force: true });
    writeLinkText(getRecord(dataDir), PREFIX + packageRoot());
  } catch {
    // Another agent has just written it, or the disk is full.
  }
}

/**
 * Returns a function that tells what to pass to `require` for a package: its folder in this
 * installation, or else in that of the newest agent or of the application. The function throws if
 * none is complete. It must not leave that to `require`, because Node.js remembers for ever that a
 * package.json was missing, as it is while npm installs.
 */
export function createFinder(dataDir: string): (name: string) => string {
  const record = getRecord(toRealPath(dataDir));
  const applicationDir = process.cwd();
  const roots = [
    packageRoot,
    () => readLinkText(record).slice(PREFIX.length),
    () => locate('quorate', applicationDir),
  ];
  return (name) => {
    // Yarn's Plug'n'Play has no folders to search.
    if (process.versions['pnp'] !== undefined) return name;
    for (const getRoot of roots)
      try {
        return locateComplete(
          name,
          getRoot(),
          lstatSync(record, { throwIfNoEntry: false })?.mtimeMs ?? Infinity,
        );
      } catch {
        // This installation is gone or incomplete.
      }
    throw new Error(`the package ${name} was removed while this agent ran: install it again`);
  };
}

/** A package that has not changed since `completeAt`, when an agent started from it, is complete. */
function locateComplete(name: string, from: string, completeAt: number): string {
  const folder = locate(name, from);
  // A pruned installation, as of Next.js, never gets the dependencies that no code loads.
  if (statSync(folder).ctimeMs <= completeAt) return folder;
  // The loop also visits the folders that it adds.
  const needed = new Set([folder]);
  for (const each of needed) {
    const { dependencies = {} } = JSON.parse(readFileSync(join(each, 'package.json'), 'utf8'));
    for (const dependency of Object.keys(dependencies)) needed.add(locate(dependency, each));
  }
  return folder;
}

function locate(name: string, from: string): string {
  const parents = createRequire(join(from, 'package.json')).resolve.paths(name) ?? [];
  const parent = parents.find((each) => existsSync(join(each, name, 'package.json')));
  if (parent === undefined) throw new Error(`${name} is missing`);
  return realpathSync(join(parent, name));
}
