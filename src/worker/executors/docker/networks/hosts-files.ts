import { createHash } from 'node:crypto';
import { lookup } from 'node:dns/promises';
import { constants, existsSync, mkdtempSync, readFileSync } from 'node:fs';
import { mkdir, open, readdir, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type CleanerLock, lockAgainstCleaner } from '../../../../../system/cleaner-lock.ts';
import {
  type ApplicationHosts,
  type HostEntry,
  isLoopbackHost,
} from '../../../../model/services/addresses.ts';

const LOCAL_LINES = '127.0.0.1 localhost\n::1 localhost ip6-localhost ip6-loopback\n';
/** The lines after this one come from the worker, not from the leader. */
const HEALTHY_HEADING = '# Healthy instances on this node\n';

export interface HostsFilesOptions {
  /** Where the files are kept across restarts of the worker, or null for a temporary directory. */
  readonly hostsDir: string | null;
  readonly nodeId: string;
}

/**
 * The files that containers mount as /etc/hosts. An application has one file for each service, and
 * one for its other tasks. The files list what the engine does not know: services on other nodes,
 * services that are programs, and which instances are healthy.
 *
 * The engine does not add `extraHosts` to a mounted file, so a container with `extraHosts` gets a
 * separate file that includes them. Writes must not overlap.
 */
export class HostsFiles {
  readonly #options: HostsFilesOptions;
  /** The leader's entries, by application. */
  readonly #entries = new Map<string, readonly HostEntry[]>();
  /** Stands in for a missing `hostsDir`. It is created on demand, and removed when it is empty. */
  #temporary: { readonly path: string; readonly lock: CleanerLock } | null = null;

  constructor(options: HostsFilesOptions) {
    this.#options = options;
  }

  /**
   * Remembers the leader's entries for the next `write`. With `isComplete` it forgets all others.
   */
  set(hosts: ApplicationHosts, isComplete: boolean): void {
    if (isComplete) this.#entries.clear();
    for (const [application, entries] of Object.entries(hosts))
      this.#entries.set(application, entries);
  }

  /**
   * Creates or updates a hosts file, and returns its path. If the leader's entries for the
   * application are not known yet, the file keeps the entries that it already has.
   *
   * The file's head has localhost, the `extra` hosts and the leader's entries. Its tail, below
   * HEALTHY_HEADING, has the `healthy` instances of this node.
   */
  async write(
    application: string,
    service: string | null,
    healthy: readonly Pick<HostEntry, 'name' | 'host'>[],
    extra: readonly Pick<HostEntry, 'name' | 'host'>[] = [],
  ): Promise<string> {
    const directory = this.#options.hostsDir ?? this.#openTemporary();
    const extraLines = extra.map(toLine).join('');
    const path = join(directory, toFileName(application, service, extraLines));

    // An extra host overrides a service of the same name.
    const isWanted = ({ name }: Pick<HostEntry, 'name'>) =>
      !extra.some((entry) => entry.name === name);
    const entries = this.#entries.get(application)?.filter(isWanted);

    // PERF: the worker compares every file every ten seconds. An asynchronous read would wake the
    // worker and a thread of its pool several times for each file.
    const before = existsSync(path) ? readFileSync(path, 'utf8') : '';
    const [oldHead = ''] = before.split(HEALTHY_HEADING);

    // On the node `aliasNodeId`, the name is an alias of a container, which the engine resolves.
    const remote = entries?.filter(({ aliasNodeId }) => aliasNodeId !== this.#options.nodeId);
    const lines = await Promise.all((remote ?? []).map((entry) => formatLine(entry, oldHead)));
    const keepsOldHead = entries === undefined && oldHead !== '';
    const head = keepsOldHead ? [oldHead] : [LOCAL_LINES, extraLines, ...lines];
    const tail = healthy.filter(isWanted).map(toLine);

    // Overwrite the file in place, padded to its old length. A mount would not follow a rename, and
    // truncating the file would let a reader find it empty.
    const text = [...head, HEALTHY_HEADING, ...tail].join('').padEnd(before.length, '\n');
    if (text === before) return path;

    await mkdir(directory, { recursive: true });
    await overwrite(path, text);
    return path;
  }

  /** Deletes the files of all applications for which `isUsed` is false. */
  async prune(isUsed: (application: string) => boolean): Promise<void> {
    const directory = this.#options.hostsDir ?? this.#temporary?.path;
    if (directory === undefined || !existsSync(directory)) return;

    const names = await readdir(directory);
    const isKept = (name: string): boolean => isUsed(name.replace(/@.*/, ''));
    for (const name of names) {
      if (!isKept(name)) await rm(join(directory, name), { force: true });
    }

    if (this.#temporary === null || names.some(isKept)) return;
    this.#temporary.lock.release();
    this.#temporary = null;
    await rm(directory, { recursive: true, force: true });
  }

  #openTemporary(): string {
    if (this.#temporary === null) {
      const path = mkdtempSync(join(tmpdir(), 'quorate-hosts-'));
      this.#temporary = { path, lock: lockAgainstCleaner(path) };
    }
    return this.#temporary.path;
  }
}

/** Creates the file if necessary, and never truncates it. */
async function overwrite(path: string, text: string): Promise<void> {
  const file = await open(path, constants.O_WRONLY | constants.O_CREAT);
  try {
    await file.chmod(0o644);
    await file.write(text, 0);
  } finally {
    await file.close();
  }
}

/** APPLICATION@SERVICE, followed by @HASH for a file with extra hosts. */
function toFileName(application: string, service: string | null, extraLines: string): string {
  const name = `${application}@${service ?? ''}`;
  if (extraLines === '') return name;
  return `${name}@${createHash('sha256').update(extraLines).digest('hex').slice(0, 16)}`;
}

const toLine = ({ name, host }: Pick<HostEntry, 'name' | 'host'>): string => `${host} ${name}\n`;

/**
 * Resolves an entry to a line of the file, because a node may advertise a host name instead of an
 * IP address. If the lookup fails, the entry keeps the line that it had in `before`.
 */
async function formatLine({ name, host }: HostEntry, before: string): Promise<string> {
  // The engine's networks have only IPv4 by default.
  const found = await lookup(host, { order: 'ipv4first' }).catch(() => null);
  if (found === null) return before.split(/^/m).find((line) => line.endsWith(` ${name}\n`)) ?? '';
  // In a container, a loopback address would lead to the container itself.
  return isLoopbackHost(found.address) ? '' : `${found.address} ${name}\n`;
}
