/**
 * Finds out whether the kernel could start a program in a created container, without starting the
 * container. It reads the first bytes of the program, called its head, and checks what execve(2)
 * would check: the architecture of a binary, and the interpreter or loader that it names (elf(5)).
 */
import { readdir, readFile } from 'node:fs/promises';
import { machine, release } from 'node:os';
import { posix } from 'node:path';
import { readEntries } from '../../../../shared/tar.ts';
import type { DockerClient } from '../client.ts';

/** Enough bytes to contain a script's `#!` line, or the name of a binary's dynamic loader. */
const HEAD_BYTES = 4096;
/** How many links and interpreters are followed. */
const MAX_DEPTH = 8;
const ELF_MAGIC = '7f454c46';
/** The size of a 64-bit ELF header, and the offsets of its fields. */
const ELF_HEADER = { bytes: 64, class: 4, byteOrder: 5, machine: 18, table: 32, entryCount: 56 };
/** The same for one entry in the table of program headers. */
const PROGRAM_HEADER = { bytes: 56, type: 0, fileOffset: 8 };
const CLASS_64_BIT = 2;
const LITTLE_ENDIAN = 1;
/** The type of the program header that points to the name of the dynamic loader. */
const PT_INTERP = 3;
/** Captures the interpreter and its first argument. */
const SHEBANG = /^#![ \t]*(\/[^ \t\n]+)[ \t]*([^ \t\n]*)/;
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
  const directories = program.includes('/') ? [''] : container.path.split(':');
  for (const directory of directories) {
    const file = posix.resolve('/', container.cwd, directory, program);
    const head = await readHead(container, file, depth);
    if (head === 'missing') continue;
    if (head === 'unknown') return null;

    const foreign = await findForeignArchitecture(container.docker, head);
    if (foreign !== null)
      return `has ${program} for ${foreign}, but this node is ${machine()}: build the image for that platform`;

    for (const interpreter of listInterpreters(head)) {
      const problem = await findStartProblem(container, interpreter, depth + 1);
      if (problem !== null) return `${problem} (needed by ${program})`;
    }
    return null;
  }
  // A script with Windows line endings names an interpreter that ends with an invisible \r.
  return `has no executable ${program.replace('\r', '\\r')}`;
}

/**
 * Returns the first bytes of the executable at this path. They can be `unknown`, for example
 * because a mount will cover the file.
 */
async function readHead(
  container: CreatedContainer,
  file: string,
  depth: number,
): Promise<Buffer | 'missing' | 'unknown'> {
  if (depth > MAX_DEPTH || container.isMounted(file)) return 'unknown';
  const entry = await readEntry(container.docker, container.id, file);
  const isLink = typeof entry === 'string';
  if (!isLink) return entry ?? 'missing';

  // The directory of a link may be a link too, so a missing target proves nothing.
  const head = await readHead(container, posix.resolve(file, '..', entry), depth + 1);
  return head === 'missing' ? 'unknown' : head;
}

/** The target of a link, the first bytes of an executable, or null for any other path. */
export function readEntry(docker: DockerClient, id: string, path: string) {
  return docker.archives.read(id, path, async (archive) => {
    for await (const { header, content } of readEntries(archive)) {
      if (header.type === 'symlink') return header.linkname ?? '';
      const isExecutable = header.type !== 'directory' && (header.mode & 0o111) !== 0;
      return isExecutable ? await takeHead(content) : null;
    }
    return null;
  });
}

async function takeHead(content: AsyncIterable<Uint8Array>): Promise<Buffer> {
  let head = Buffer.alloc(0);
  for await (const chunk of content) {
    head = Buffer.concat([head, chunk]);
    if (head.length >= HEAD_BYTES) break;
  }
  return head.subarray(0, HEAD_BYTES);
}

const isLittleEndianElf = (head: Buffer): boolean =>
  head.length >= ELF_HEADER.bytes &&
  head.toString('hex', 0, 4) === ELF_MAGIC &&
  head[ELF_HEADER.byteOrder] === LITTLE_ENDIAN;

/**
 * Lists the other programs that an executable needs. For a script, that is its interpreter:
 * `#!/usr/bin/env node` needs both `/usr/bin/env` and `node`. For a binary, it is the dynamic
 * loader.
 */
function listInterpreters(head: Buffer): string[] {
  const [, path, argument = ''] = SHEBANG.exec(head.toString()) ?? [];
  if (path !== undefined) {
    // The argument of `env` names a program, unless it is an option or sets a variable.
    const runsArgument = path.endsWith('/env') && /^[^-][^=]*$/.test(argument);
    return runsArgument ? [path, argument] : [path];
  }

  const loader = findDynamicLoader(head);
  return loader === null ? [] : [loader];
}

function findDynamicLoader(head: Buffer): string | null {
  if (!isLittleEndianElf(head) || head[ELF_HEADER.class] !== CLASS_64_BIT) return null;

  const table = head.readUInt32LE(ELF_HEADER.table);
  const entryCount = head.readUInt16LE(ELF_HEADER.entryCount);
  for (let index = 0; index < entryCount; index++) {
    const entry = table + index * PROGRAM_HEADER.bytes;
    if (entry + PROGRAM_HEADER.bytes > head.length) break;
    if (head.readUInt32LE(entry + PROGRAM_HEADER.type) !== PT_INTERP) continue;

    const start = head.readUInt32LE(entry + PROGRAM_HEADER.fileOffset);
    const end = head.indexOf(0, start);
    if (end > start) return head.toString('utf8', start, end);
  }
  return null;
}

/** Whether the kernel has an emulator, such as QEMU, for the architecture of this binary. */
async function hasEmulator(head: Buffer): Promise<boolean> {
  // Each emulator lists the first bytes of the files that it runs, in hexadecimal. There are 14
  // bytes, or 28 digits, between the magic number and the machine's code.
  const machineCode = head.toString('hex', ELF_HEADER.machine, ELF_HEADER.machine + 2);
  const pattern = new RegExp(`^enabled.*magic ${ELF_MAGIC}\\w{28}${machineCode}`, 's');
  for (const name of await readdir(EMULATORS).catch(() => [])) {
    const description = await readFile(`${EMULATORS}/${name}`, 'utf8').catch(() => '');
    if (pattern.test(description)) return true;
  }
  return false;
}

/** The architecture of a binary that this machine neither has nor emulates, or null. */
async function findForeignArchitecture(docker: DockerClient, head: Buffer): Promise<string | null> {
  const architecture =
    isLittleEndianElf(head) && ARCHITECTURES[head.readUInt16LE(ELF_HEADER.machine)];
  if (!architecture || architecture.machines.test(machine())) return null;

  // An engine in a virtual machine, such as Docker Desktop, has emulators of its own.
  if ((await docker.getKernelVersion()) !== release()) return null;
  if (await hasEmulator(head)) return null;

  // A worker that runs in a container cannot see the emulators. But if a container of this
  // architecture is running, there must be an emulator for it.
  for (const image of new Set(await docker.images.listUsed({ all: false }))) {
    if ((await docker.images.inspect(image)).Architecture === architecture.name) return null;
  }
  return architecture.name;
}
