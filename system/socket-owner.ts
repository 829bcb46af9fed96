/*
 * Finds the user at the other end of a TCP connection within this machine. Linux lists every socket
 * of a network namespace with its owner, so the caller's socket is the row that has our own two
 * addresses in reverse order. See proc_net(5).
 *
 * - A socket that its process has closed stays listed for a while, with the user 0 and the inode 0.
 *   Such a row proves nothing, or anybody could pass for root by sending a request and hanging up.
 * - Only a read that begins after a connection was accepted can answer for that connection.
 * - The kernel returns a table in pages, and skips rows if sockets come and go between two pages.
 *   So a missing row is looked for again.
 *
 * PERF: the kernel needs milliseconds even for an empty table, and writes each page only when it is
 * read. So a search ends at its row, and opens the second table only after a miss.
 */
import { open } from 'node:fs/promises';
import { isIPv4, type Socket } from 'node:net';
import { endianness } from 'node:os';
import { hasCode } from './platform.ts';

const MAX_READS = 5;
const PAGE_BYTES = 4096;

/** A user id. `unknown` means that the other end is not a socket of this network namespace. */
export type SocketOwner = number | 'hungUp' | 'unknown';
type Connection = Pick<
  Socket,
  'localAddress' | 'localPort' | 'remoteAddress' | 'remotePort' | 'destroyed'
>;
type ReadPages = (table: string) => AsyncIterable<string>;

export class SocketOwners {
  readonly #ipv4: Table;
  readonly #ipv6: Table;

  constructor(readPages: ReadPages = readKernelPages) {
    this.#ipv4 = new Table(() => readPages('/proc/net/tcp'));
    this.#ipv6 = new Table(() => readPages('/proc/net/tcp6'));
  }

  /** Finds the caller of an accepted connection. Rejects if the kernel's table cannot be read. */
  async findCaller(connection: Connection): Promise<SocketOwner> {
    const { localAddress, localPort = 0, remoteAddress, remotePort = 0 } = connection;
    // A connection that has been reset has no addresses.
    if (localAddress === undefined || remoteAddress === undefined) return 'hungUp';

    const caller = toIpv6Hex(remoteAddress);
    const server = toIpv6Hex(localAddress);
    const toKey = (start: number): string =>
      `${formatEndpoint(caller.slice(start), remotePort)} ${formatEndpoint(server.slice(start), localPort)}`;

    for (let reads = 0; reads < MAX_READS; reads++) {
      // An IPv6 socket can connect to an IPv4 address too, so a miss leads to the second table.
      const isIpv4 = caller.startsWith(IPV4_PREFIX);
      const owner =
        (isIpv4 ? await this.#ipv4.find(toKey(IPV4_PREFIX.length)) : undefined) ??
        (await this.#ipv6.find(toKey(0)));
      if (owner !== undefined) return owner;
      if (connection.destroyed) return 'hungUp';
    }
    return 'unknown';
  }
}

/** One table of the kernel. The key of a row is its columns `LOCAL REMOTE`. */
class Table {
  readonly #readPages: () => AsyncIterable<string>;
  /** The search that has not begun yet, which all new connections share. */
  #next: { readonly keys: Set<string>; readonly owners: Promise<Owners> } | null = null;
  /** Resolves when the latest search has ended. */
  #idle: Promise<unknown> = Promise.resolve();

  constructor(readPages: () => AsyncIterable<string>) {
    this.#readPages = readPages;
  }

  async find(key: string): Promise<SocketOwner | undefined> {
    if (this.#next === null) {
      const keys = new Set<string>();
      const owners = this.#idle.then(() => {
        this.#next = null;
        return search(this.#readPages(), keys);
      });
      this.#next = { keys, owners };
      this.#idle = Promise.allSettled([owners]);
    }

    this.#next.keys.add(key);
    return (await this.#next.owners).get(key);
  }
}

type Owners = ReadonlyMap<string, SocketOwner>;

/** A row reads `SLOT: LOCAL REMOTE STATE QUEUES TIMER RETRANSMITS USER TIMEOUT INODE ...`. */
async function search(pages: AsyncIterable<string>, keys: ReadonlySet<string>): Promise<Owners> {
  const row = new RegExp(`: (${[...keys].join('|')})(?: \\S+){4} +(\\d+) +\\d+ (\\d+) `, 'g');
  const owners = new Map<string, SocketOwner>();

  let unfinishedRow = '';
  for await (const page of pages) {
    const text = unfinishedRow + page;
    for (const [, key = '', user, inode] of text.matchAll(row))
      owners.set(key, inode === '0' ? 'hungUp' : Number(user));
    if (owners.size === keys.size) break;
    unfinishedRow = text.slice(text.lastIndexOf('\n') + 1);
  }
  return owners;
}

async function* readKernelPages(table: string): AsyncGenerator<string> {
  const file = await open(table).catch((error: unknown) => {
    // A kernel without IPv6 has no such table.
    if (hasCode(error, 'ENOENT') && table.endsWith('6')) return null;
    throw error;
  });
  if (file === null) return;

  const page = Buffer.allocUnsafe(PAGE_BYTES);
  try {
    for (;;) {
      const { bytesRead } = await file.read(page);
      if (bytesRead === 0) return;
      yield page.toString('latin1', 0, bytesRead);
    }
  } finally {
    await file.close();
  }
}

/** An IPv6 socket knows an IPv4 address as `::ffff:A.B.C.D`. */
const IPV4_PREFIX = '00000000000000000000ffff';

/** The 32 hexadecimal digits of an address. */
function toIpv6Hex(address: string): string {
  const [withoutZone] = address.split('%');
  // The URL parser turns the four numbers of an IPv4 address into two groups.
  const { hostname } = new URL(`http://[${isIPv4(address) ? '::ffff:' : ''}${withoutZone}]`);
  const [head = '', tail = ''] = hostname
    .slice(1, -1)
    .replace(/\w+/g, (group) => group.padStart(4, '0'))
    .split('::')
    .map((groups) => groups.replaceAll(':', ''));
  return head.padEnd(32 - tail.length, '0') + tail;
}

/** Writes 127.0.0.1:7101 as `0100007F:1BBD`. The address has words in this machine's byte order. */
function formatEndpoint(addressHex: string, port: number): string {
  const bytes = Buffer.from(addressHex, 'hex');
  if (endianness() === 'LE') bytes.swap32();
  return `${bytes.toString('hex')}:${port.toString(16).padStart(4, '0')}`.toUpperCase();
}
