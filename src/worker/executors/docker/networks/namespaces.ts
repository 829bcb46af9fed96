/**
 * No engine can give a running container another IP address, so the worker does that in the
 * container's network namespace (docs/decisions/services.md#a-service-keeps-its-addresses).
 */
import { readdir } from 'node:fs/promises';
import { sleep, systemClock } from '../../../../shared/clock.ts';
import { tryReadFile } from '../../../../shared/try-read.ts';
import { run } from './system-tools.ts';

/** Matches the status of a process whose id is 1 in a nested PID namespace. */
const FIRST_IN_NAMESPACE = /^NSpid:.*\d\t1$/m;
/** Matches a namespace's own addresses in its routing table, /proc/PID/net/fib_trie. */
const LOCAL_ADDRESS = /[\d.]+(?=\n\s+\/32 host LOCAL)/g;
/** The interface of the network with which a container was created. */
const INTERFACE = 'eth0';
/** How many processes are examined before other work gets a turn. */
const BATCH_SIZE = 200;

export interface NetworkNamespace {
  readonly pid: string;
  /** All its IPv4 addresses. */
  addresses: string[];
}

const read = (pid: string, name: string): string => tryReadFile(`/proc/${pid}/${name}`) ?? '';

export interface FirstProcess {
  readonly pid: string;
  /** The text of /proc/PID/cgroup, which contains the id of the process's container. */
  readonly cgroup: string;
}

/**
 * Lists the first process of each PID namespace, because only the first process of a container
 * lives as long as the container. PERF: reads a file for every process of the machine.
 */
export async function listFirstProcesses(): Promise<FirstProcess[]> {
  const found: FirstProcess[] = [];
  let count = 0;
  for (const pid of await readdir('/proc').catch(() => [])) {
    count += 1;
    if (count % BATCH_SIZE === 0) await sleep(systemClock, 0);
    if (/^\d+$/.test(pid) && FIRST_IN_NAMESPACE.test(read(pid, 'status')))
      found.push({ pid, cgroup: read(pid, 'cgroup') });
  }
  return found;
}

/**
 * Returns the namespaces of those containers whose processes the worker can see. The pid that the
 * engine reports could mean another process here, so they are found by their control groups.
 */
export async function findNamespaces(ids: readonly string[]): Promise<NetworkNamespace[]> {
  if (ids.length === 0) return [];
  return (await listFirstProcesses())
    .filter(({ cgroup }) => ids.some((id) => cgroup.includes(id)))
    .map(({ pid }) => ({ pid, addresses: read(pid, 'net/fib_trie').match(LOCAL_ADDRESS) ?? [] }));
}

/** Adds or deletes a further address. Rejects without root, `nsenter` or `ip`. */
export async function changeAddress(
  action: 'add' | 'delete',
  address: string,
  namespace: NetworkNamespace,
): Promise<void> {
  // With /32, the container's own connections keep their source address.
  await runIp(namespace, `address ${action} ${address}/32 dev ${INTERFACE}`);
}

/**
 * Without this, containers send to the previous holder of an address for a while. Never rejects.
 */
export async function flushArpCaches(namespaces: readonly NetworkNamespace[]): Promise<void> {
  await Promise.allSettled(
    namespaces.map((namespace) => runIp(namespace, `neighbour flush dev ${INTERFACE}`)),
  );
}

const runIp = ({ pid }: NetworkNamespace, args: string): Promise<string> =>
  run('nsenter', `--target ${pid} --net ip ${args}`);
