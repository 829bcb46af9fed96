/** Real managers and a worker on the machines of network.ts, started as setup.md says. */
import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { appendFileSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { createHttpTransport } from '../../../src/client/transport/http-call.ts';
import { formatEndpoint } from '../../../src/manager/shared/config.ts';
import type { RequestInput } from '../../../src/protocol/http.ts';
import type { RouteName } from '../../../src/protocol/routes.ts';
import { packageRoot } from '../../support/package-root.ts';
import { type NameRecord, startNameServer } from './name-server.ts';
import { type Family, type Machine, Network } from './network.ts';

export const API_PORT = 7101;
export const PEER_PORT = 7201;
/** BUILD names the folder of another build, to see which faults that build has. */
const CLI = join(process.env['BUILD'] ?? packageRoot(), 'dist/bin/quorate.js');
const CALL_TIMEOUT_MS = 8000;

export interface Shape {
  readonly managers: number;
  readonly family: Family;
  readonly usesTls: boolean;
  /**
   * With `names`, a manager listens on all addresses and advertises its name, as in our compose file
   * and our Kubernetes manifest. With `addresses`, it listens on its IP address. With `debian`, it
   * listens on its name, which its hosts file maps to 127.0.1.1.
   */
  readonly style: 'names' | 'addresses' | 'debian';
}

/** Resolves when `findProblem` returns null. Rejects with the last problem after `ms`. */
export async function until(
  findProblem: () => Promise<string | null> | string | null,
  ms = 120_000,
): Promise<void> {
  const deadline = performance.now() + ms;
  for (;;) {
    const problem = await findProblem();
    if (problem === null) return;
    if (performance.now() > deadline) throw new Error(problem);
    await delay(500);
  }
}

export const getHostName = ({ name }: Machine): string => `${name}.test`;

export class Cluster {
  readonly shape: Shape;
  readonly network: Network;
  readonly managers: Machine[] = [];
  /** The machine of the worker, on which commands run too. */
  worker!: Machine;
  /** Replaces the name server's true and immediate answer for a manager. */
  findRecord: (manager: Machine) => Partial<NameRecord> = () => ({});
  readonly #directory: string;
  readonly #processes = new Map<Machine, ChildProcess>();
  #token: { readonly token?: string } = {};
  #transport = createHttpTransport();
  #initialCluster = '';

  private constructor(shape: Shape, directory: string) {
    this.shape = shape;
    this.#directory = directory;
    this.network = new Network(shape.family, directory);
  }

  /** Resolves when all managers vote, and the worker has registered. */
  static async found(shape: Shape, directory: string): Promise<Cluster> {
    const cluster = new Cluster(shape, directory);
    await cluster.#addMachines();
    await cluster.#startManagers();
    await cluster.#startWorker();
    return cluster;
  }

  async #addMachines(): Promise<void> {
    const { network, shape, managers } = this;
    for (let number = 1; number <= shape.managers; number++) {
      const hosts = shape.style === 'debian' ? `127.0.1.1 m${number}.test m${number}` : '';
      managers.push(await network.addMachine(`m${number}`, hosts));
    }
    this.worker = await network.addMachine('w1');
    this.#initialCluster = managers
      .map((manager) => `${manager.name}=${this.getAdvertised(manager)}`)
      .join(',');

    await startNameServer(network.ownAddress, (name) => {
      const manager = managers.find((machine) => getHostName(machine) === name);
      if (manager === undefined) return { addresses: [], delayMs: 0 };
      return { addresses: [manager.address], delayMs: 0, ...this.findRecord(manager) };
    });
  }

  async #startManagers(): Promise<void> {
    const [first, ...others] = this.managers as [Machine, ...Machine[]];
    if (this.shape.usesTls) {
      const data = join(first.directory, 'data');
      await this.#runOn(first, ['init', '--data-dir', data, '--out', this.tokenFile]);
      this.#token = { token: readFileSync(this.tokenFile, 'utf8').trim() };
      this.reconnect();
      await this.start(first);
    }

    const remaining = this.shape.usesTls ? others : this.managers;
    await Promise.all(remaining.map((manager) => this.start(manager)));
    await until(async () => {
      const result = await this.call(first, 'listManagers');
      const roles = result.kind === 'ok' ? result.response.managers.map(({ role }) => role) : [];
      const followers = roles.filter((role) => role === 'follower');
      return followers.length === others.length ? null : `not founded: ${JSON.stringify(result)}`;
    });
  }

  async #startWorker(): Promise<void> {
    const handlers = join(this.worker.directory, 'handlers.mjs');
    writeFileSync(handlers, 'export default { ping: () => "pong" };\n');
    const data = join(this.worker.directory, 'data');
    const flags = [
      '--handlers',
      handlers,
      '--data-dir',
      data,
      ...(this.shape.usesTls ? [] : ['--insecure']),
    ];
    this.#spawn(this.worker, ['worker', ...flags, ...this.#listClientFlags()]);

    await until(async () => {
      const result = await this.call(this.managers[0] as Machine, 'getCluster');
      const isReady = result.kind === 'ok' && result.response.nodes.ready > 0;
      return isReady ? null : `the worker does not register: ${this.readLog(this.worker)}`;
    });
  }

  get tokenFile(): string {
    return join(this.#directory, 'token');
  }

  get #scheme(): string {
    return this.shape.usesTls ? 'https' : 'http';
  }

  /** The host and port under which the other machines know this manager. */
  getAdvertised(manager: Machine, port = API_PORT): string {
    const host = this.shape.style === 'addresses' ? manager.address : getHostName(manager);
    return formatEndpoint({ host, port });
  }

  getUrl(manager: Machine): string {
    return `${this.#scheme}://${this.getAdvertised(manager)}`;
  }

  #listClientFlags(): string[] {
    const urls = this.managers.map((manager) => this.getUrl(manager));
    const token = this.shape.usesTls ? ['--token-file', this.tokenFile] : [];
    return ['--managers', urls.join(','), ...token];
  }

  #listManagerFlags(manager: Machine): string[] {
    const { style, family, usesTls } = this.shape;
    const advertised = this.getAdvertised(manager);
    const wildcard = formatEndpoint({ host: family === 4 ? '0.0.0.0' : '::', port: API_PORT });
    return [
      ...['--name', manager.name, '--data-dir', join(manager.directory, 'data')],
      // This list is not updated when a manager moves.
      ...['--initial-cluster', this.#initialCluster],
      ...(style === 'debian' ? [] : ['--advertise', advertised]),
      ...(style === 'debian' ? [] : ['--listen', style === 'names' ? wildcard : advertised]),
      ...(usesTls ? ['--token-file', this.tokenFile] : ['--insecure']),
    ];
  }

  #spawn(machine: Machine, args: readonly string[]): ChildProcess {
    const child = machine.spawn([process.execPath, CLI, ...args]);
    for (const stream of [child.stdout, child.stderr])
      stream?.on('data', (bytes) => appendFileSync(join(machine.directory, 'log'), bytes));
    this.#processes.set(machine, child);
    child.on('close', () => this.#processes.delete(machine));
    return child;
  }

  /** Resolves when the manager serves. Rejects with its output if it exits instead. */
  async start(manager: Machine): Promise<void> {
    const earlier = this.readLog(manager).length;
    const readOutput = () => this.readLog(manager).slice(earlier);
    this.#spawn(manager, ['manager', ...this.#listManagerFlags(manager)]);

    await until(() => {
      if (!this.isRunning(manager)) throw new Error(`${manager.name} exited: ${readOutput()}`);
      return readOutput().includes('the manager serves') ? null : `${manager.name} does not start`;
    });
  }

  async stop(machine: Machine, signal: NodeJS.Signals = 'SIGKILL'): Promise<void> {
    const child = this.#processes.get(machine);
    if (child === undefined) return;
    child.kill(signal);
    await once(child, 'close');
  }

  isRunning(machine: Machine): boolean {
    return this.#processes.has(machine);
  }

  readLog(machine: Machine): string {
    return readFileSync(join(machine.directory, 'log'), { encoding: 'utf8', flag: 'a+' });
  }

  /** Runs a `quorate` command on the worker's machine. Resolves with all of its output. */
  quorate(command: string, ...args: string[]): Promise<{ code: number; output: string }> {
    return this.#runOn(this.worker, [command, ...this.#listClientFlags(), ...args]);
  }

  #runOn(machine: Machine, args: readonly string[]) {
    return collectOutput(machine.spawn([process.execPath, CLI, ...args]));
  }

  /** Makes one call at the manager's IP address, which no fault blocks. */
  call<Name extends RouteName>(manager: Machine, name: Name, input: object = {}) {
    const url = `${this.#scheme}://${formatEndpoint({ host: manager.address, port: API_PORT })}`;
    const request = { params: {}, query: {}, body: null, ...input } as RequestInput<Name>;
    return this.#transport.call(url, name, request, { timeoutMs: CALL_TIMEOUT_MS });
  }

  /** Closes the connections of `call`, which lead nowhere after a change of addresses. */
  reconnect(): void {
    void this.#transport.close();
    this.#transport = createHttpTransport(this.#token);
  }

  /** The running manager that says that it leads, or null. */
  async findLeader(): Promise<Machine | null> {
    for (const manager of this.managers.filter((machine) => this.isRunning(machine))) {
      const result = await this.call(manager, 'getCluster');
      if (result.kind === 'ok' && result.response.role === 'leader') return manager;
    }
    return null;
  }
}

export async function collectOutput(
  child: ChildProcess,
): Promise<{ code: number; output: string }> {
  let output = '';
  for (const stream of [child.stdout, child.stderr])
    stream?.on('data', (bytes) => {
      output += bytes;
    });
  const [code] = await once(child, 'close');
  return { code, output };
}
