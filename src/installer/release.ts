/**
 * Turns the `package` of the file into an archive that runs on a machine without npm or internet.
 */

import { execFile } from 'node:child_process';
import { createHash } from 'node:crypto';
import {
  createWriteStream,
  existsSync,
  readdirSync,
  readFileSync,
  realpathSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { dirname, join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { pipeline } from 'node:stream/promises';
import { isDeepStrictEqual, promisify } from 'node:util';
import { createGzip } from 'node:zlib';
import { isWindows } from '../../system/platform.ts';
import { isOlderRelease } from '../model/util/compare-releases.ts';
import { OLDEST_PEER_VERSION } from '../model/versions.ts';
import { packageRoot } from '../shared/package.ts';
import { flattenPackageName } from '../shared/package-name.ts';
import { type NewEntry, packArchive } from '../shared/tar.ts';
import { invalidConfig } from '../terminal/exit.ts';
import { getCached, hashFile } from './cache.ts';
import { ARCHITECTURES, type Architecture, type ClusterFile } from './cluster-file.ts';
import { InstallError } from './errors.ts';
import { CACHE_FILES } from './layout.ts';
import type { Build } from './plan/facts.ts';
import { openRuntime, type Runtime, readArchive } from './runtime.ts';

/** Stands for the id of Node.js if cluster.yaml names no Node.js of its own. */
const DEFAULT_NODE = '';

/** The files by which a package is recognized as Quorate. */
const NEEDED_FILES = ['dist/bin/quorate.js', 'deploy/systemd/quorate.conf'];

export interface Release {
  readonly version: string;
  /** The name of its directory on a machine. It is the same on every colleague's computer. */
  getId(architecture: Architecture): string;
  /** Whether a machine's build is this release, even if its package was compressed differently. */
  matches(build: Build, architecture: Architecture): boolean;
  getRuntime(architecture: Architecture): Runtime;
  /** Returns the path of a .tar.gz with node_modules, which fits every architecture. */
  pack(): Promise<string>;
}

interface Manifest {
  readonly name?: string;
  readonly version?: string;
  /** Set by the first publication (docs/internals/releasing.md). */
  readonly isPublished?: boolean;
  readonly dependencies?: Readonly<Record<string, string>>;
}

const readManifest = (directory: string): Manifest =>
  JSON.parse(readFileSync(join(directory, 'package.json'), 'utf8'));

/** Unpacks a package into memory, and checks that it is a release which can be installed. */
async function readPackage(path: string) {
  const files = new Map<string, Buffer>();
  // npm puts all files into one top folder, which is removed from the names.
  await readArchive(path, async ({ name }, content) =>
    files.set(name.replace(/^[^/]+\//, ''), await buffer(content)),
  ).catch((error: Error) => {
    throw invalidConfig(`package: ${path} is not a file that npm pack has made (${error.message})`);
  });

  const { version = '', dependencies = {} }: Manifest = JSON.parse(
    String(files.get('package.json') ?? '{}'),
  );
  // The name does not matter, because the owner of a fork may have changed the name.
  const isQuorate = /^[\w.+-]+$/.test(version) && NEEDED_FILES.every((name) => files.has(name));
  if (!isQuorate) throw invalidConfig(`package: ${path} is not a release of Quorate`);
  if (isOlderRelease(version, OLDEST_PEER_VERSION.release))
    throw invalidConfig(
      `package: this command installs only release ${OLDEST_PEER_VERSION.release} and newer, but ${path} is ${version}. Use the command of that package`,
    );

  return { files, version, dependencies };
}

export async function openRelease(file: Pick<ClusterFile, 'package' | 'node'>): Promise<Release> {
  const path =
    'path' in file.package ? file.package.path : await fetchPackage(file.package.version);
  const checksum = await hashFile(path, 'package');
  const { files, version, dependencies } = await readPackage(path);

  const runtimes = new Map<Architecture, Runtime>();
  for (const architecture of ARCHITECTURES)
    runtimes.set(architecture, await openRuntime(architecture, file.node[architecture]));
  const getRuntime = (architecture: Architecture): Runtime => runtimes.get(architecture) as Runtime;

  let packed: Promise<string> | null = null;
  // Only a Node.js that the file names is part of the release's id. If the Node.js that this
  // program pins were included, a colleague with a newer CLI would restart every machine.
  const getNamedNodeId = (architecture: Architecture): string =>
    file.node[architecture] === undefined ? DEFAULT_NODE : getRuntime(architecture).id;
  const toId = (node: string): string => `${version}-${sha256(checksum + node).slice(0, 12)}`;
  const contents = hashContents(files);

  return {
    version,
    getRuntime,
    getId: (architecture) => toId(getNamedNodeId(architecture)),
    matches(build, architecture) {
      const node = getNamedNodeId(architecture);
      if (build.release === toId(node)) return true;
      // The name depends on the compressed package, so a build of another name may have equal
      // files.
      if (build.contents !== contents) return false;
      if (node !== DEFAULT_NODE) return build.runtime === node;

      // If the key `node` has been taken out of the file, the machine must get the pinned Node.js.
      const wasInstalledWithOwnNode = build.release === toId(build.runtime);
      return !wasInstalledWithOwnNode;
    },
    pack() {
      const name = `quorate-${version}-${checksum.slice(0, 12)}.tar.gz`;
      packed ??= getCached(name, (directory) => packRelease(files, dependencies, directory));
      return packed;
    },
  };
}

const sha256 = (data: string | Buffer): string => createHash('sha256').update(data).digest('hex');

/** The same checksum as `sha256sum FILES | sort | sha256sum` gives on a machine (inspect.ts). */
const hashContents = (files: ReadonlyMap<string, Buffer>): string =>
  sha256(
    [...files]
      .filter(([name]) => !CACHE_FILES.test(name))
      .map(([name, content]) => `${sha256(content)}  ${name}\n`)
      .sort()
      .join(''),
  );

function fetchPackage(version: string): Promise<string> {
  const { name = '', isPublished } = readManifest(packageRoot());
  // Until the name is ours, anybody could publish code under it, which the machines would run.
  if (isPublished !== true)
    throw invalidConfig(
      `package: ${name} is not on npm yet, so give the path of a file that npm pack has made`,
    );

  const file = `${flattenPackageName(name)}-${version}.tgz`;
  return getCached(file, async (directory) => {
    await runNpm(`download release ${version}`, directory, ['pack', `${name}@${version}`]);
    return join(directory, file);
  });
}

async function runNpm(what: string, cwd: string, args: readonly string[]): Promise<void> {
  const all = [...args, '--ignore-scripts', '--no-audit', '--no-fund', '--loglevel=error'];
  await promisify(execFile)('npm', all, { cwd, shell: isWindows }).catch((error) => {
    throw new InstallError(
      'releaseUnavailable',
      `npm could not ${what}`,
      error.stderr || error.message,
    );
  });
}

async function packRelease(
  files: ReadonlyMap<string, Buffer>,
  dependencies: NonNullable<Manifest['dependencies']>,
  directory: string,
): Promise<string> {
  // Usually this program has the same dependencies as the package, and then no registry is needed.
  let source = packageRoot();
  if (!isDeepStrictEqual(readManifest(source).dependencies, dependencies)) {
    source = directory;
    writeFileSync(join(directory, 'package.json'), JSON.stringify({ private: true, dependencies }));
    await runNpm('install the dependencies of the package', directory, ['install', '--no-global']);
  }

  const entries: NewEntry[] = [];
  const add = (name: string, content: Buffer): unknown =>
    entries.push({ name, mode: 0o644, content });
  // The folder is the same under any name of the package, so that every release's installer finds it.
  for (const [name, content] of files) add(`node_modules/quorate/${name}`, content);
  for (const [target, folder] of placeDependencies(source)) {
    for (const name of listFiles(folder))
      add(`${target}/${name}`, readFileSync(join(folder, name)));
  }

  const path = join(directory, 'release.tar.gz');
  await pipeline(await packArchive(entries), createGzip(), createWriteStream(path));
  return path;
}

/** The files of one package, without the packages inside of it. */
const listFiles = (folder: string, prefix = ''): string[] =>
  readdirSync(join(folder, prefix)).flatMap((name) => {
    if (name === 'node_modules') return [];
    const path = `${prefix}${name}`;
    return statSync(join(folder, path)).isDirectory() ? listFiles(folder, `${path}/`) : [path];
  });

/**
 * Maps paths in the archive to the folders of all packages that `root` needs, however npm, pnpm or
 * Yarn has laid them out. A package goes to the top, unless another version of it is found first.
 */
export function placeDependencies(root: string): Map<string, string> {
  const placed = new Map<string, string>();
  // `scopes` are the folders in which Node.js will look for the dependencies, nearest first.
  const queue = [{ folder: realpathSync(root), scopes: ['node_modules'] }];
  for (const { folder, scopes } of queue) {
    for (const name of Object.keys(readManifest(folder).dependencies ?? {})) {
      const needed = findPackage(folder, name);
      const nearestPlaced = scopes.map((scope) => placed.get(`${scope}/${name}`)).find(Boolean);
      if (nearestPlaced === needed) continue;

      // If another version is in the way, nest this version inside the package that needs it.
      const parentScopes = nearestPlaced === undefined ? ['node_modules'] : scopes;
      const target = `${parentScopes[0]}/${name}`;
      placed.set(target, needed);
      queue.push({ folder: needed, scopes: [`${target}/node_modules`, ...parentScopes] });
    }
  }
  return placed;
}

function findPackage(from: string, name: string): string {
  const path = join(from, 'node_modules', name);
  if (existsSync(join(path, 'package.json'))) return realpathSync(path);
  if (dirname(from) !== from) return findPackage(dirname(from), name);
  throw new InstallError(
    'releaseUnavailable',
    `The package ${name} is missing on this computer. Install Quorate again.`,
  );
}
