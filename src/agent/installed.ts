/*
 * The agent's thread loads a few packages only when it first needs them, such as prom-client for
 * the first scrape. By then, a deployment may have deleted or half reinstalled this `node_modules`.
 * This file finds a complete copy of such a package.
 */

import { existsSync, lstatSync, readFileSync, realpathSync, rmSync, statSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { readLinkText, writeLinkText } from '../../system/entries.ts';
import { packageName, packageRoot } from '../shared/package.ts';
import { getAgentFolder, toRealPath } from './files.ts';

export const LATE_PACKAGES: readonly string[] = ['fastify', 'prom-client'];

const getRecordPath = (dataDir: string): string => join(getAgentFolder(dataDir), 'package');
/**
 * The record is a symbolic link. The prefix makes the link's target invalid as a path, so that a
 * tool which copies the directory cannot follow the link.
 */
const PREFIX = 'in ';

/** Tells the older agents of the directory where the newest agent's package is installed. */
export function recordInstallation(dataDir: string): void {
  try {
    rmSync(getRecordPath(dataDir), { force: true });
    writeLinkText(getRecordPath(dataDir), PREFIX + packageRoot());
  } catch {
    // Another agent has just written the record, or the disk is full.
  }
}

/**
 * Returns a function that finds the path to pass to `require` for a package. The function looks in
 * this installation first, then in the newest agent's, and then in the application's. It throws if
 * no installation is complete.
 *
 * We cannot simply try `require`. A package.json can be missing while npm installs, and Node.js
 * would remember that for the life of the process.
 */
export function createFinder(dataDir: string): (name: string) => string {
  const record = getRecordPath(toRealPath(dataDir));
  const applicationDir = process.cwd();
  const roots = [
    packageRoot,
    () => readLinkText(record).slice(PREFIX.length),
    () => locate(packageName(), applicationDir),
  ];

  return (name) => {
    // Yarn's Plug'n'Play has no folders to search.
    if (process.versions['pnp'] !== undefined) return name;
    for (const getRoot of roots) {
      try {
        const root = getRoot();
        const lastStartAt = lstatSync(record, { throwIfNoEntry: false })?.mtimeMs ?? Infinity;
        return locateComplete(name, root, lastStartAt);
      } catch {
        // This installation is gone or incomplete.
      }
    }
    throw new Error(`the package ${name} was removed while this agent ran: install it again`);
  };
}

/**
 * Returns the folder of a package, or throws if a dependency is missing. A package counts as
 * complete if it has not changed since `completeAt`, when an agent last started.
 */
function locateComplete(name: string, from: string, completeAt: number): string {
  const folder = locate(name, from);
  // Skip the check then: a pruned installation, such as that of Next.js, lacks unused dependencies.
  if (statSync(folder).ctimeMs <= completeAt) return folder;

  // The loop also visits the folders that it adds.
  const needed = new Set([folder]);
  for (const path of needed) {
    const { dependencies = {} } = JSON.parse(readFileSync(join(path, 'package.json'), 'utf8'));
    for (const dependency of Object.keys(dependencies)) needed.add(locate(dependency, path));
  }
  return folder;
}

function locate(name: string, from: string): string {
  const parents = createRequire(join(from, 'package.json')).resolve.paths(name) ?? [];
  const parent = parents.find((path) => existsSync(join(path, name, 'package.json')));
  if (parent === undefined) throw new Error(`${name} is missing`);
  return realpathSync(join(parent, name));
}
