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
 */
import { readFile } from 'node:fs/promises';
import { type Socket, SocketAddress } from 'node:net';
import { endianness } from 'node:os';

const MAX_READS = 5;

/** The user ids of open sockets, by `toKey`. */
type Owners = ReadonlyMap<string, number>;
type Connection = Pick<Socket, 'localAddress' | 'localPort' | 'remoteAddress' | 'remotePort'>;

export class SocketOwners {
  readonly #readTables: () => Promise<string>;
  /** The read that has not begun yet, which all new connections share. */
  #nextRead: Promise<Owners> | null = null;
  /** Resolves when the latest read has ended. */
  #idle: Promise<unknown> = Promise.resolve();

  constructor(readTables = readKernelTables) {
    this.#readTables = readTables;
  }

  /**
   * Resolves with the user id of the caller of an accepted connection, or with null if no process
   * of this machine has the other end open. Rejects if the kernel's table cannot be read.
   */
  async findCaller(connection: Connection): Promise<number | null> {
    const { localAddress, localPort, remoteAddress, remotePort } = connection;
    const key = toKey(`${remoteAddress}:${remotePort}`, `${localAddress}:${localPort}`);

    for (let reads = 0; reads < MAX_READS; reads++) {
      const owner = (await this.#read()).get(key);
      if (owner !== undefined) return owner;
    }
    return null;
  }

  #read(): Promise<Owners> {
    if (this.#nextRead !== null) return this.#nextRead;

    this.#nextRead = this.#idle.then(async () => {
      this.#nextRead = null;
      return parseTables(await this.#readTables());
    });
    this.#idle = Promise.allSettled([this.#nextRead]);
    return this.#nextRead;
  }
}

async function readKernelTables(): Promise<string> {
  const tables = await Promise.all([
    readFile('/proc/net/tcp', 'latin1'),
    readFile('/proc/net/tcp6', 'latin1').catch((error: NodeJS.ErrnoException) => {
      // A kernel without IPv6 has no such table.
      if (error.code === 'ENOENT') return '';
      throw error;
    }),
  ]);
  return tables.join('');
}

/** An IPv6 socket can connect to an IPv4 address, which that socket then knows as `::ffff:A.B.C.D`. */
const toKey = (local: string, remote: string): string =>
  `${local} ${remote}`.replaceAll('::ffff:', '');

/** A row reads `SLOT: LOCAL REMOTE STATE QUEUES TIMER RETRANSMITS USER TIMEOUT INODE ...`. */
const OPEN_SOCKET = /^ *\d+: (\S+) (\S+) \S+ \S+ \S+ \S+ +(\d+) +\d+ [1-9]/gm;

function parseTables(text: string): Owners {
  const owners = new Map<string, number>();
  for (const [, local = '', remote = '', user] of text.matchAll(OPEN_SOCKET))
    owners.set(toKey(parseEndpoint(local), parseEndpoint(remote)), Number(user));
  return owners;
}

/** Turns `0100007F:1BBD` into `127.0.0.1:7101`. The address has words in this machine's byte order. */
function parseEndpoint(text: string): string {
  const [words = '', port = ''] = text.split(':');
  const bytes = Buffer.from(words, 'hex');
  if (endianness() === 'LE') bytes.swap32();
  return `${bytes.length === 4 ? bytes.join('.') : formatIpv6(bytes)}:${Number.parseInt(port, 16)}`;
}

/** The short form, in which Node.js reports the addresses of a socket. */
function formatIpv6(bytes: Buffer): string {
  const address = bytes.toString('hex').replace(/.{4}(?!$)/g, '$&:');
  return new SocketAddress({ address, family: 'ipv6' }).address;
}
