/**
 * Three (one, five) managers as real processes through the CLI, on free loopback ports and a temp
 * directory.
 */
import { join } from 'node:path';
import { request } from 'undici';
import type { LeaderResponse } from '../../src/protocol/schemas/cluster.js';
import { packageRoot } from '../../test/package-root.js';
import { end, freePorts, remove, type Started, start, temporary, waitFor } from './processes.js';

const MAIN = join(packageRoot(), 'dist/bin/quorate.js');

export async function getJson(url: string): Promise<unknown> {
  const response = await request(url, { headersTimeout: 2000, bodyTimeout: 2000 });
  const body = await response.body.json();
  return response.statusCode === 200 ? body : null;
}

/** Benches of submits leave millions of tasks pending, which is beyond the default limit. */
export const LARGE_STATE = { maxStateBytes: 12 * 2 ** 30 };
export const LARGE_HEAP = '--max-old-space-size=32768';

export class QuorateProcesses {
  readonly addresses: readonly string[];
  readonly directory: string;
  readonly #peerPorts: readonly number[];
  readonly #flags: readonly string[];
  readonly #nodeFlags: readonly string[];
  readonly #processes = new Map<number, Started>();

  private constructor(
    directory: string,
    ports: readonly number[],
    flags: readonly string[],
    nodeFlags: readonly string[],
  ) {
    this.directory = directory;
    const count = ports.length / 2;
    this.addresses = Array.from({ length: count }, (_, at) => `http://127.0.0.1:${ports[at]}`);
    this.#peerPorts = ports.slice(count);
    this.#flags = flags;
    this.#nodeFlags = nodeFlags;
  }

  static async start(options: {
    readonly managers: number;
    readonly flags?: readonly string[];
    readonly nodeFlags?: readonly string[];
    /** Without LARGE_HEAP and LARGE_STATE. */
    readonly hasDefaultLimits?: boolean;
  }): Promise<QuorateProcesses> {
    const directory = temporary('bench');
    const cluster = new QuorateProcesses(
      directory,
      await freePorts(options.managers * 2),
      options.flags ?? [],
      [...(options.hasDefaultLimits === true ? [] : [LARGE_HEAP]), ...(options.nodeFlags ?? [])],
    );
    for (let id = 1; id <= options.managers; id += 1) cluster.startManager(id);
    const { address } = await cluster.leader();
    // During bootstrap, the cluster has a leader but does not accept work yet.
    await waitFor(
      'the cluster to take work',
      async () => ((await fetch(`${address}/readyz`)).ok ? true : null),
      120_000,
    );
    if (options.hasDefaultLimits === true) return cluster;
    // An older build has no limit, and responds with 404.
    await fetch(`${address}/v1/settings`, {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify(LARGE_STATE),
    });
    return cluster;
  }

  startManager(id: number): void {
    const place = this.#named(id);
    this.#processes.set(
      id,
      start(process.execPath, [
        ...this.#nodeFlags,
        MAIN,
        'manager',
        '--data-dir',
        join(this.directory, `m${id}`),
        ...place,
        ...this.#flags,
      ]),
    );
  }

  #named(id: number): string[] {
    const expect = this.addresses
      .map((address, at) => `m${at + 1}=${address.replace('http://', '')}`)
      .join(',');
    return [
      '--name',
      `m${id}`,
      '--initial-cluster',
      expect,
      '--listen-peer',
      `127.0.0.1:${this.#peerPorts[id - 1]}`,
    ];
  }

  /** The leader that a majority names, as (id, address). */
  async leader(timeoutMs = 120_000): Promise<{ readonly id: number; readonly address: string }> {
    return waitFor(
      'a leader',
      async () => {
        const votes = new Map<number, number>();
        for (const address of this.addresses) {
          const response = (await getJson(`${address}/v1/leader`).catch(
            () => null,
          )) as LeaderResponse | null;
          const id = response?.leader?.serverId;
          if (id !== undefined) votes.set(id, (votes.get(id) ?? 0) + 1);
        }
        for (const [id, count] of votes)
          if (count > this.addresses.length / 2)
            return { id, address: this.addresses[id - 1] as string };
        return null;
      },
      timeoutMs,
      () =>
        [...this.#processes].map(([id, started]) => `manager ${id}: ${started.said()}`).join('\n'),
    );
  }

  pid(id: number): number {
    return this.#processes.get(id)?.child.pid as number;
  }

  async kill(id: number, signal: NodeJS.Signals = 'SIGKILL'): Promise<void> {
    const started = this.#processes.get(id);
    if (started !== undefined) await end(started, signal, 20_000);
    this.#processes.delete(id);
  }

  async stop(): Promise<void> {
    await Promise.all([...this.#processes.values()].map((started) => end(started)));
    remove(this.directory);
  }
}
