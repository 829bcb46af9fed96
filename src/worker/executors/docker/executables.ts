/* Whether the kernel could start a program of a created container (execve(2), elf(5)). */
import { readdir, readFile } from 'node:fs/promises';
import { machine, release } from 'node:os';
import { posix } from 'node:path';
import type { DockerClient } from './client.js';

/** Enough bytes to contain a script's `#!` line, or the name of a binary's dynamic loader. */
const HEAD_BYTES = 4096;
/** How many links and interpreters are followed. */
const MAX_DEPTH = 8;
const ELF_MAGIC = '7f454c46';
const MACHINE_OFFSET = 18;
const PT_INTERP = 3;
const EMULATORS = '/proc/sys/fs/binfmt_misc';

/**
 * The architectures by their `e_machine` number in an ELF header. `name` is what images call the
 * architecture, and `machines` matches the machine types that run it natively.
 */
const ARCHITECTURES: Record<number, { readonly name: string; readonly machines: RegExp }> = {
  3: { name: '386', machines: /86/ },
  40: { name: 'arm', machines: /^(arm|aarch64)/ },
  62: { name: 'amd64', machines: /^x86_64/ },
  183: { name: 'arm64', machines: /^(arm64|aarch64)/ },
  243: { name: 'riscv64', machines: /^riscv/ },
};

export interface CreatedContainer {
  readonly docker: DockerClient;
  readonly id: string;
  readonly cwd: string;
  /** The value of PATH. */
  readonly path: string;
  /** Whether a mount or a file will cover this path. */
  isMounted(file: string): boolean;
}

/**
 * Explains why the program cannot start, in words that follow the image's name, such as "has no
 * executable node". Returns null if the program can start, or if that cannot be determined.
 */
export async function findStartProblem(
  container: CreatedContainer,
  program: string,
  depth = 0,
): Promise<string | null> {
  for (const directory of program.includes('/') ? [''] : container.path.split(':')) {
    const file = posix.resolve('/', container.cwd, directory, program);
    const head = await readHead(container, file, depth);
    if (head === null) continue;

    const foreign = await findForeignArchitecture(container.docker, head);
    if (foreign !== null)
      return `has ${program} for ${foreign}, but this node is ${machine()}: build the image for that platform`;

    for (const interpreter of listInterpreters(head)) {
      const problem = await findStartProblem(container, interpreter, depth + 1);
      if (problem !== null) return `${problem} (needed by ${program})`;
    }
    return null;
  }
  return `has no executable ${program.replace('\r', '\\r')}`;
}

const UNKNOWN = Buffer.alloc(0);

/**
 * Returns the first bytes of an executable, or null if there is no executable at this path. The
 * buffer is empty if the content cannot be known, for example because a mount will cover the file.
 */
async function readHead(
  container: CreatedContainer,
  file: string,
  depth: number,
): Promise<Buffer | null> {
  if (depth > MAX_DEPTH || container.isMounted(file)) return UNKNOWN;
  const entry = await readEntry(container.docker, container.id, file);
  if (typeof entry !== 'string') return entry;
  // The directory of a link may be a link too, so a missing target proves nothing.
  return (await readHead(container, posix.resolve(file, '..', entry), depth + 1)) ?? UNKNOWN;
}

/** The target of a link, the first bytes of an executable, or null for any other path. */
export async function readEntry(docker: DockerClient, id: string, path: string) {
  const { default: tar } = await import('tar-stream');
  return docker.readArchive(
    id,
    path,
    (archive) =>
      new Promise<string | Buffer | null>((resolve, reject) => {
        const entries = tar.extract().on('entry', ({ type, mode = 0, linkname }, content) => {
          content.on('error', reject);
          if (type === 'symlink') return resolve(linkname ?? '');
          if (type === 'directory' || (mode & 0o111) === 0) return resolve(null);

          let head = UNKNOWN;
          content.on('end', () => resolve(head));
          content.on('data', (chunk) => {
            head = Buffer.concat([head, chunk as Buffer]).subarray(0, HEAD_BYTES);
            if (head.length === HEAD_BYTES) resolve(head);
          });
        });
        entries.on('error', reject).on('finish', () => resolve(null));
        archive.on('error', reject).pipe(entries);
      }),
  );
}

const isLittleEndianElf = (head: Buffer): boolean =>
  head.length >= 64 && head.toString('hex', 0, 4) === ELF_MAGIC && head[5] === 1;

/**
 * Lists the other programs that an executable needs. For a script, that is its interpreter:
 * `#!/usr/bin/env node` needs both `/usr/bin/env` and `node`. For a binary, it is the dynamic
 * loader.
 */
function listInterpreters(head: Buffer): string[] {
  const [, path, argument = ''] = /^#![ \t]*(\/[^ \t\n]+)[ \t]*([^ \t\n]*)/.exec(`${head}`) ?? [];
  if (path !== undefined)
    return path.endsWith('/env') && /^[^-][^=]*$/.test(argument) ? [path, argument] : [path];

  const is64Bit = isLittleEndianElf(head) && head[4] === 2;
  if (!is64Bit) return [];
  const [table, size, count] = [head.readUInt32LE(32), 56, head.readUInt16LE(56)];
  for (let at = table; at + size <= Math.min(table + count * size, head.length); at += size) {
    const start = head.readUInt32LE(at + 8);
    const end = head.indexOf(0, start);
    if (head.readUInt32LE(at) === PT_INTERP && end > start)
      return [head.toString('utf8', start, end)];
  }
  return [];
}

/** The architecture of a binary that this machine neither has nor emulates, or null. */
async function findForeignArchitecture(docker: DockerClient, head: Buffer): Promise<string | null> {
  const found = isLittleEndianElf(head) && ARCHITECTURES[head.readUInt16LE(MACHINE_OFFSET)];
  if (!found || found.machines.test(machine())) return null;

  // An engine in a virtual machine, such as Docker Desktop, has emulators of its own.
  if ((await docker.getKernelVersion()) !== release()) return null;
  const code = head.toString('hex', MACHINE_OFFSET, MACHINE_OFFSET + 2);
  const emulator = new RegExp(`^enabled.*magic ${ELF_MAGIC}\\w{28}${code}`, 's');
  for (const name of await readdir(EMULATORS).catch(() => []))
    if (emulator.test(await readFile(`${EMULATORS}/${name}`, 'utf8').catch(() => ''))) return null;

  // A worker that runs in a container cannot see the emulators. But if a container of this
  // architecture is running, there must be an emulator for it.
  for (const image of new Set(await docker.listUsedImages({ all: false })))
    if ((await docker.inspectImage(image)).Architecture === found.name) return null;
  return found.name;
}
