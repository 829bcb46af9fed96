import { createReadStream, createWriteStream } from 'node:fs';
import { join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { pipeline } from 'node:stream/promises';
import { createGunzip, createGzip } from 'node:zlib';
import { type Header, readEntries } from '../shared/tar.ts';
import { invalidConfig } from '../terminal/exit.ts';
import { print } from '../terminal/output.ts';
import { getCached, hashFile } from './cache.ts';
import type { Architecture } from './cluster-file.ts';
import { InstallError } from './errors.ts';

export interface NodeDownload {
  readonly baseUrl: string;
  readonly version: string;
  /** The SHA-256 of each .tar.gz for Linux, as in the SHASUMS256.txt of the release. */
  readonly checksums: Readonly<Record<Architecture, string>>;
}

export const PINNED_NODE: NodeDownload = {
  baseUrl: 'https://nodejs.org/dist',
  version: '26.13.1',
  checksums: {
    x64: '518674de2b621728a5e4486f5fb3b7d2900bb3cc4aa97969edaa463db99f9778',
    arm64: '80a330b35415382878df18d41afbd106ea89bfb3be0087d6608e289a14c5cc7d',
  },
};
const DOWNLOAD_TIMEOUT_MS = 15 * 60_000;

export interface Runtime {
  /** The name of its directory on the machines. */
  readonly id: string;
  /** Returns the path of the compressed executable. It may have to download Node.js. */
  pack(): Promise<string>;
}

/** `file` is an official .tar.gz or an executable. Without it, Node.js will be downloaded. */
export async function openRuntime(
  architecture: Architecture,
  file: string | undefined,
  download = PINNED_NODE,
): Promise<Runtime> {
  const checksum =
    file === undefined ? download.checksums[architecture] : await hashFile(file, 'node');
  const id = `${architecture}-${checksum.slice(0, 12)}`;

  const create = async (directory: string): Promise<string> => {
    const source =
      file ?? (await downloadNode(download, architecture, join(directory, 'download')));
    const executable = (await isGzip(source))
      ? await extractNode(source, join(directory, 'node'))
      : source;
    await requireArchitecture(executable, architecture, source);

    const packed = join(directory, 'node.gz');
    await pipeline(
      createReadStream(executable),
      createGzip({ level: 1 }),
      createWriteStream(packed),
    );
    return packed;
  };

  let packed: Promise<string> | null = null;
  const pack = (): Promise<string> => {
    packed ??= getCached(`node-${id}.gz`, create);
    return packed;
  };
  return { id, pack };
}

async function downloadNode(
  { baseUrl, version, checksums }: NodeDownload,
  architecture: Architecture,
  path: string,
): Promise<string> {
  const url = `${baseUrl}/v${version}/node-v${version}-linux-${architecture}.tar.gz`;

  print(`Downloading ${url}`);
  try {
    const { ok, status, body } = await fetch(url, {
      signal: AbortSignal.timeout(DOWNLOAD_TIMEOUT_MS),
    });
    if (!ok || body === null) throw new Error(`HTTP status ${status}`);
    await pipeline(body, createWriteStream(path));
  } catch (error) {
    const { message, cause } = error as Error;
    throw new InstallError(
      'releaseUnavailable',
      `Node.js could not be downloaded from ${url} (${(cause as Error | undefined)?.message ?? message}). Download that file in another way, and name it under node in the cluster's file.`,
    );
  }

  const checksum = await hashFile(path, 'node');
  if (checksum === checksums[architecture]) return path;
  throw new InstallError(
    'releaseUnavailable',
    `The download of ${url} has the checksum ${checksum} instead of ${checksums[architecture]}, so it was not used. Check whether a proxy has changed it.`,
  );
}

const GZIP_MAGIC = '1f8b';

/** The first 20 bytes of a file show its type, and the architecture of an executable. */
const readStart = (path: string): Promise<Buffer> => buffer(createReadStream(path, { end: 19 }));
const isGzip = async (path: string): Promise<boolean> =>
  (await readStart(path)).toString('hex', 0, 2) === GZIP_MAGIC;

/** Calls `read` for each file in a .tar.gz. `read` does not have to consume the content. */
export async function readArchive(
  path: string,
  read: (header: Header, content: AsyncIterable<Uint8Array>) => Promise<unknown>,
): Promise<void> {
  const archive = createGunzip();
  // A failure destroys `archive`, and the loop below throws it.
  pipeline(createReadStream(path), archive).catch(() => {});

  for await (const { header, content } of readEntries(archive))
    if (header.type === 'file') await read(header, content);
}

async function extractNode(archive: string, target: string): Promise<string> {
  let isFound = false;
  await readArchive(archive, async ({ name }, content) => {
    if (!/^[^/]+\/bin\/node$/.test(name)) return;
    isFound = true;
    await pipeline(content, createWriteStream(target));
  }).catch((error: Error) => {
    throw invalidConfig(`node: ${archive} cannot be unpacked (${error.message})`);
  });
  if (!isFound) throw invalidConfig(`node: ${archive} does not contain bin/node`);
  return target;
}

/** The values of `e_machine` in the header of an executable: elf(5). */
const ELF_MACHINES: Record<Architecture, string> = { x64: '3e00', arm64: 'b700' };

async function requireArchitecture(
  path: string,
  wanted: Architecture,
  source: string,
): Promise<void> {
  const start = await readStart(path);
  if (start.toString('latin1', 0, 4) !== '\x7fELF')
    throw invalidConfig(
      `node: ${source} must be a .tar.gz of Node.js for Linux, or its executable`,
    );
  if (start.toString('hex', 18, 20) !== ELF_MACHINES[wanted])
    throw invalidConfig(
      `node: ${source} is not built for ${wanted}, which a machine needs. Name a file for each architecture, as in node: { x64: FILE, arm64: FILE }`,
    );
}
