/** Complete managers on real sockets and directories, in one process. */
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createHttpTransport } from '../../../src/client/http-call.js';
import { type Logger, silentLogger } from '../../../src/logger.js';
import type { RunningManager } from '../../../src/manager/manager.js';
import { openManager } from '../../../src/manager/open.js';
import type { ManagerOptions } from '../../../src/manager/options.js';
import type { Transport, RequestResult } from '../../../src/protocol/transport.js';
import type { ResponseOf, RequestInput } from '../../../src/protocol/http.js';
import type { RouteName } from '../../../src/protocol/routes.js';
import type { SubmitResult, TaskRequest } from '../../../src/protocol/schemas/tasks.js';
import { freePort, until } from './process-helpers.js';

export const tasks = (tag: string, count: number, input = ''): TaskRequest[] =>
  Array.from({ length: count }, (_, at) => ({
    id: `${tag}-${at}`,
    run: { type: 'handler', name: 'noop', input },
  }));
/** The timeout of one call. It is long enough for a slow machine. */
export const CALL_MS = 90_000;
/**
 * Errors during an election, which can happen at any time on a slow machine. They are retried; any
 * other error fails the test.
 */
const UNSETTLED = ['noLeader', 'outcomeUnknown'];
export const EMPTY_INPUT = { params: {}, query: {}, body: null } as const;

interface Place {
  readonly api: number;
  readonly peer: number;
}

export class Trio {
  readonly running = new Map<number, RunningManager>();
  readonly call: Transport = createHttpTransport();
  readonly #options: ManagerOptions;
  readonly #directory: string;
  readonly #places: readonly Place[];

  constructor(directory: string, places: readonly Place[], options: ManagerOptions) {
    this.#directory = directory;
    this.#places = places;
    this.#options = {
      initialCluster: places.map(({ api }, at) => `m${at + 1}=127.0.0.1:${api}`),
      ...options,
    };
  }

  static async make(count: number, options: ManagerOptions = {}): Promise<Trio> {
    const places: Place[] = [];
    for (let id = 1; id <= count; id += 1)
      places.push({ api: await freePort(), peer: await freePort() });
    const trio = new Trio(await mkdtemp(join(tmpdir(), 'quorate-shell-')), places, options);
    await Promise.all(places.map((_, at) => trio.start(at + 1)));
    await trio.leads();
    await until(() => trio.at(1).replica.members.book.minVoters === 0, 'the cluster is open');
    return trio;
  }

  async start(
    id: number,
    options: ManagerOptions = {},
    logger: Logger = silentLogger,
  ): Promise<RunningManager> {
    const manager = await openManager(
      { ...this.flagsOf(id), ...options },
      { logger: () => logger, stop: new Promise(() => {}) },
    );
    if (manager === null) throw new Error('nobody stopped it');
    this.running.set(id, manager);
    return manager;
  }

  flagsOf(id: number): ManagerOptions {
    return {
      ...this.#options,
      name: `m${id}`,
      listenPeer: `127.0.0.1:${this.#places[id - 1]?.peer}`,
      dataDir: this.directoryOf(id),
    };
  }

  addressOf(id: number): string {
    return `http://127.0.0.1:${this.#places[id - 1]?.api}`;
  }

  directoryOf(id: number): string {
    return join(this.#directory, String(id));
  }

  async stop(id: number): Promise<void> {
    const manager = this.running.get(id);
    this.running.delete(id);
    await manager?.stop();
  }

  get leader(): number | null {
    for (const [id, manager] of this.running) if (manager.replica.leadership !== null) return id;
    return null;
  }

  /** Waits for a leader, and returns its id. */
  async leads(): Promise<number> {
    await until(() => this.leader !== null, 'a leader');
    return this.leader as number;
  }

  get follower(): number {
    return [...this.running.keys()].find((id) => id !== this.leader) as number;
  }

  at(id: number): RunningManager {
    return this.running.get(id) as RunningManager;
  }

  /** Submits as a client does: retries across leader changes, without creating duplicates. */
  async submit(at: number, list: TaskRequest[]): Promise<readonly SubmitResult[]> {
    const getResults = (response: ResponseOf<'submitTasks'>): readonly SubmitResult[] =>
      (response as { results: SubmitResult[] }).results;
    const settled = ({ error }: SubmitResult): boolean => !UNSETTLED.includes(error?.code ?? '');
    return getResults(
      await this.ask(at, 'submitTasks', { params: {}, query: {}, body: list }, (response) =>
        getResults(response).every(settled),
      ),
    );
  }

  /** Asks this manager until it gives a response that `counts` accepts. */
  async ask<Name extends RouteName>(
    at: number,
    name: Name,
    input: RequestInput<Name>,
    counts: (response: ResponseOf<Name>) => boolean,
  ): Promise<ResponseOf<Name>> {
    let result: RequestResult<Name> | null = null;
    const found = async (): Promise<boolean> => {
      result = await this.call.call(this.at(at).apiAddress, name, input, { timeoutMs: CALL_MS });
      if (result.kind === 'ok') return counts(result.response);
      if (result.kind === 'unreachable' || !UNSETTLED.includes(result.problem.code))
        throw new Error(JSON.stringify(result));
      return false;
    };
    await until(found, () => `manager ${at} to answer ${name}: ${JSON.stringify(result)}`);
    return (result as unknown as { readonly response: ResponseOf<Name> }).response;
  }

  async close(): Promise<void> {
    for (const id of [...this.running.keys()]) await this.stop(id);
    await this.call.close();
    await rm(this.#directory, { recursive: true, force: true });
  }
}
