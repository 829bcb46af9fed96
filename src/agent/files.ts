/**
 * What an agent keeps beside its manager's data. Short commands load this, so it imports little.
 */
import { existsSync, readFileSync, readlinkSync, realpathSync, rmSync, statSync } from 'node:fs';
import { basename, dirname, join, resolve } from 'node:path';
import { replaceFileSync } from '../../storage/files.ts';
import { readLinkText, writeLinkText } from '../../system/entries.ts';
import { getSocketPath, toSocketAddress } from '../client/transport/unix-socket.ts';

/**
 * The folder that only the agent's user can enter. It has the lock, the worker's identity and logs,
 * the Unix socket, and a file for each field of `AgentAccess`. storage/directory.ts ignores it.
 */
export const getAgentFolder = (dataDir: string): string => join(dataDir, 'agent');

/**
 * The folder with the identity and logs of a worker. Each process on the directory has a number.
 */
export const getNodeFolder = (dataDir: string, number: number): string =>
  number === 1 ? getAgentFolder(dataDir) : join(getAgentFolder(dataDir), 'nodes', String(number));

/** The absolute path without links, as far as it exists. */
export function toRealPath(location: string): string {
  const path = resolve(location);
  return existsSync(path) ? realpathSync(path) : join(toRealPath(dirname(path)), basename(path));
}

const SOCKET = 'api.sock';

/** The socket of an agent without a port. It is the same whichever link leads to the directory. */
export const getApiSocket = (dataDir: string): string =>
  join(getAgentFolder(toRealPath(dataDir)), SOCKET);

/** An agent's address for this process, which may have the directory mounted at another path. */
const toLocalAddress = (dataDir: string, address: string): string =>
  basename(getSocketPath(address) ?? '') === SOCKET
    ? toSocketAddress(getApiSocket(dataDir))
    : address;

/** The command that starts this data directory. */
export const getStartCommand = (dataDir: string): 'agent' | 'manager' =>
  existsSync(getAgentFolder(dataDir)) ? 'agent' : 'manager';

/** How an agent's worker, its client and its owner's commands reach its manager. */
export interface AgentAccess {
  /** The base URL of the API. */
  readonly address: string;
  /** The agent's admin token. Undefined if the manager requires none. */
  readonly token: string | undefined;
}

/** Returns null if no agent has run in this directory, or if it belongs to another user. */
export function readAccess(dataDir: string): AgentAccess | null {
  const stored = readStoredAccess(dataDir);
  return stored && { ...stored, address: toLocalAddress(dataDir, stored.address) };
}

function readStoredAccess(dataDir: string): AgentAccess | null {
  const read = (name: keyof AgentAccess): string =>
    readFileSync(join(getAgentFolder(dataDir), name), 'utf8').trim();
  try {
    return { address: read('address'), token: read('token') || undefined };
  } catch {
    return null;
  }
}

export function writeAccess(dataDir: string, access: AgentAccess): void {
  const stored = readStoredAccess(dataDir);
  // An unchanged agent must be able to start on a full disk.
  if (stored?.address === access.address && stored.token === access.token) return;

  for (const name of ['token', 'address'] as const) {
    const path = join(getAgentFolder(dataDir), name);
    replaceFileSync(path, `${access[name] ?? ''}\n`, 0o600);
  }
}

/**
 * Returns a text that distinguishes a process from a later process with the same id, at least on
 * Linux. Throws if the process has ended.
 */
export function identifyProcess(pid: number): string {
  // Signal 0 is not delivered. It only checks that the process exists.
  process.kill(pid, 0);
  if (process.platform !== 'linux') return String(pid);

  // Field 2 in proc_pid_stat(5), the name, may contain spaces, so fields 1 and 2 are cut off. The
  // state (field 3) then has the index 0, and the start time (field 22) has the index 19.
  const fields = readFileSync(`/proc/${pid}/stat`, 'utf8')
    .replace(/^.*\) /s, '')
    .split(' ');
  // A zombie counts as ended, because it has freed its port even before its parent reaps it.
  if (fields[0] === 'Z') throw new Error(`process ${pid} has ended`);

  const startTime = fields[19];
  const bootId = readFileSync('/proc/sys/kernel/random/boot_id', 'utf8').slice(0, 8);
  return `${pid}-${startTime}-${bootId}`;
}

/** Whether the process with this result of `identifyProcess` still runs. */
export function isRunning(identity: string): boolean {
  try {
    return identity === identifyProcess(Number.parseInt(identity, 10));
  } catch {
    return false;
  }
}

/** A process id has a meaning only in this namespace. Each container has its own. */
const readPidNamespace = (): string =>
  existsSync('/proc/self/ns/pid') ? readlinkSync('/proc/self/ns/pid') : 'none';

/** Records that this process serves the address. It uses links, which work even on a full disk. */
export function markServing(dataDir: string): void {
  unmarkServing(dataDir);
  writeLinkText(join(getAgentFolder(dataDir), 'process'), identifyProcess(process.pid));
  writeLinkText(join(getAgentFolder(dataDir), 'namespace'), readPidNamespace());
}

export function unmarkServing(dataDir: string): void {
  for (const name of ['process', 'namespace'])
    rmSync(join(getAgentFolder(dataDir), name), { force: true });
}

/**
 * Whether the agent of this directory serves its address now. If the agent runs in another
 * container, we cannot see its process. We then assume that it is serving, unless sending the
 * agent's token to that address could reveal the token to another user.
 */
export function isServing(dataDir: string): boolean {
  const folder = getAgentFolder(dataDir);
  try {
    if (isRunning(readLinkText(join(folder, 'process')))) return true;
    const isInThisContainer = readLinkText(join(folder, 'namespace')) === readPidNamespace();
    if (isInThisContainer) return false;

    const { protocol, hostname, port } = new URL(readAccess(dataDir)?.address ?? '');
    // Nobody else can pose as the agent behind TLS, or behind the socket in its private folder.
    if (protocol !== 'http:') return true;
    if (!['127.0.0.1', '[::1]', 'localhost'].includes(hostname)) return false;
    const users = listListeningUsers(Number(port || 80));
    return users.length > 0 && users.every((user) => user === statSync(folder).uid);
  } catch {
    return false;
  }
}

/** The owners of the sockets that listen on a TCP port of this network namespace: proc_net(5). */
function listListeningUsers(port: number): number[] {
  const LISTEN = '0A';
  const tables = ['/proc/net/tcp', '/proc/net/tcp6'].filter((table) => existsSync(table));
  const lines = tables.flatMap((table) => readFileSync(table, 'utf8').split('\n'));

  const users: number[] = [];
  for (const line of lines) {
    const [, localAddress = '', , state, , , , uid] = line.trim().split(/ +/);
    const localPort = Number.parseInt(localAddress.slice(-4), 16);
    if (state === LISTEN && localPort === port) users.push(Number(uid));
  }
  return users;
}
