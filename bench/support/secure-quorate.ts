/** Three managers with TLS and tokens, founded as docs/tls.md says, on loopback. */
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { createHttpTransport } from '../../src/client/http-call.js';
import { Client } from '../../src/client/client.js';
import { packageRoot } from '../../test/package-root.js';
import { end, freePorts, remove, type Started, start, temporary, waitFor } from './processes.js';
import type { BenchCluster } from './sides.js';
import { LARGE_HEAP, LARGE_STATE } from './quorate.js';

const MAIN = join(packageRoot(), 'dist/bin/quorate.js');
const MANAGERS = 3;
const READY_MS = 120_000;

export class SecureQuorate implements BenchCluster {
  readonly addresses: readonly string[];
  readonly token: string;
  readonly #directory: string;
  readonly #processes: Started[] = [];
  readonly #call;
  readonly #client: Client;

  private constructor(directory: string, ports: readonly number[], token: string) {
    this.#directory = directory;
    this.addresses = ports.slice(0, MANAGERS).map((port) => `https://127.0.0.1:${port}`);
    this.token = token;
    this.#call = createHttpTransport({ token });
    this.#client = new Client({
      managers: this.addresses,
      transport: this.#call,
      requestTimeout: READY_MS,
    });
  }

  static async start(nodeFlags: readonly string[] = []): Promise<SecureQuorate> {
    const directory = temporary('bench-tls');
    const file = join(directory, 'admin');
    execFileSync(process.execPath, [
      MAIN,
      'init',
      '--data-dir',
      join(directory, 'm1'),
      '--out',
      file,
    ]);
    const ports = await freePorts(2 * MANAGERS);
    const cluster = new SecureQuorate(directory, ports, readFileSync(file, 'utf8').trim());
    const expect = ports.slice(0, MANAGERS).map((port, at) => `m${at + 1}=127.0.0.1:${port}`);
    for (let at = 0; at < MANAGERS; at += 1) {
      const flags = [
        '--data-dir',
        join(directory, `m${at + 1}`),
        '--name',
        `m${at + 1}`,
        '--listen',
        `127.0.0.1:${ports[at]}`,
        '--listen-peer',
        `127.0.0.1:${ports[MANAGERS + at]}`,
      ];
      const joins = at === 0 ? [] : ['--initial-cluster', expect.join(','), '--token-file', file];
      cluster.#processes.push(
        start(process.execPath, [
          LARGE_HEAP,
          ...nodeFlags,
          MAIN,
          'manager',
          '--tls',
          ...flags,
          ...joins,
        ]),
      );
      // The other managers need the first token, which the first manager commits. With two
      // managers, only one votes.
      if (at !== 1)
        await waitFor(
          `${at + 1} managers that vote`,
          () => cluster.#voters(at + 1),
          READY_MS,
          () => cluster.#processes[at]?.said() ?? '',
        );
    }
    await cluster.#client.updateSettings(LARGE_STATE);
    return cluster;
  }

  async #voters(count: number): Promise<true | null> {
    const { managers } = await this.#client.listManagers();
    return managers.filter(({ role }) => role === 'leader' || role === 'voter').length >= count
      ? true
      : null;
  }

  pid(id: number): number {
    return this.#processes[id - 1]?.child.pid as number;
  }

  async kill(id: number): Promise<void> {
    await end(this.#processes[id - 1] as Started, 'SIGKILL');
  }

  async leader(): Promise<{ readonly address: string }> {
    const { leader } = await this.#client.leader();
    if (leader === null) throw new Error('no manager leads');
    return leader;
  }

  async stop(): Promise<void> {
    await this.#client.close();
    await this.#call.close?.();
    await Promise.all(this.#processes.map((started) => end(started)));
    remove(this.#directory);
  }
}
