/** Complete managers on real sockets and directories, in one process. */
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { QuorateClient } from '../../../src/client/index.ts';
import { createHttpTransport } from '../../../src/client/transport/http-call.ts';
import { createInitialToken } from '../../../src/manager/bootstrap/initial-access.ts';
import { createJoinIntent } from '../../../src/manager/bootstrap/join-intent.ts';
import { createInitialCa } from '../../../src/manager/bootstrap/keyring.ts';
import { createInitIntent, prepareDirectory } from '../../../src/manager/bootstrap/prepare.ts';
import type { RunningManager } from '../../../src/manager/manager.ts';
import { type OpenOptions, openManager } from '../../../src/manager/open.ts';
import type { ManagerOptions } from '../../../src/manager/options.ts';
import { type ClusterVersion, isVersionUnset } from '../../../src/model/versions.ts';
import { QuorateError } from '../../../src/protocol/errors.ts';
import type { RequestInput, ResponseOf } from '../../../src/protocol/http.ts';
import type { RouteName } from '../../../src/protocol/routes.ts';
import type { SubmitResult, TaskRequest } from '../../../src/protocol/schemas/task-requests.ts';
import type { RequestResult, Transport } from '../../../src/protocol/transport.ts';
import { systemClock } from '../../../src/shared/clock.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import { systemRandom } from '../../../src/shared/random.ts';
import type { Test } from '../exact-tap.ts';
import { waitUntil } from '../wait.ts';
import { freePort } from './process-helpers.ts';

/** Returns requests for tasks with the ids `tag-0`, `tag-1` and so on. */
export const tasks = (tag: string, count: number, input = ''): TaskRequest[] =>
  Array.from({ length: count }, (_, index) => ({
    id: `${tag}-${index}`,
    run: { type: 'handler', name: 'noop', input },
  }));

/** The timeout of one call. It is long enough for a slow machine. */
export const CALL_MS = 90_000;
/**
 * Errors during an election, which can happen at any time on a slow machine. They are retried; any
 * other error fails the test.
 */
const ELECTION_ERRORS = ['noLeader', 'outcomeUnknown'];
export const EMPTY_INPUT = { params: {}, query: {}, body: null } as const;

type Owner = Pick<Test, 'teardown'>;

interface Ports {
  readonly api: number;
  readonly peer: number;
}

/** Starts a silent manager, which the caller must stop. */
export async function startManager(
  flags: ManagerOptions,
  options: Partial<OpenOptions> = {},
): Promise<RunningManager> {
  const manager = await openManager(flags, {
    logger: () => silentLogger,
    stop: new Promise(() => {}),
    ...options,
  });
  if (manager === null) throw new Error(`${flags.name} was stopped before it had joined`);
  return manager;
}

/** The managers m1, m2, ... Each keeps its directory and ports over a restart. */
export class InProcessCluster {
  readonly running = new Map<number, RunningManager>();
  readonly call: Transport = createHttpTransport();
  /** The parent of the data directories. It is removed with the cluster. */
  readonly root: string;
  readonly #flags: ManagerOptions;
  readonly #ports: Ports[] = [];
  readonly #closers: (() => unknown)[] = [];
  /** Empty if the cluster is bootstrapped by `init`. */
  #initialCluster: string[] = [];

  private constructor(root: string, flags: ManagerOptions) {
    this.root = root;
    this.#flags = flags;
    this.closing(this.call);
  }

  /** Reserves the ports of `count` managers, and starts none. The cluster ends with the test. */
  static async create(t: Owner, count = 1, flags: ManagerOptions = {}): Promise<InProcessCluster> {
    const cluster = new InProcessCluster(await mkdtemp(join(tmpdir(), 'quorate-shell-')), flags);
    t.teardown(() => cluster.close());
    for (let id = 1; id <= count; id += 1) await cluster.add();
    cluster.#initialCluster = cluster.#ports.map(
      ({ api }, index) => `m${index + 1}=127.0.0.1:${api}`,
    );
    return cluster;
  }

  /** Starts `count` managers, and waits until the cluster accepts work. */
  static async open(t: Owner, count = 1, flags: ManagerOptions = {}): Promise<InProcessCluster> {
    const cluster = await InProcessCluster.create(t, count, flags);
    await Promise.all(cluster.#ports.map((_, index) => cluster.start(index + 1)));
    await cluster.leads();
    await waitUntil(
      'the cluster is open',
      () => cluster.at(1).replica.members.book.minVoters === 0,
    );
    return cluster;
  }

  /** Reserves the ports of one more manager, and returns its id. */
  async add(): Promise<number> {
    return this.#ports.push({ api: await freePort(), peer: await freePort() });
  }

  /** Prepares the directory of m1 as `quorate init` does. It gets a CA if the cluster has TLS. */
  async init(): Promise<{ readonly clusterId: string; readonly adminToken: string }> {
    this.#initialCluster = [];
    const directory = this.directoryOf(1);
    const intent = createInitIntent(systemRandom);
    const clusterId = intent.newClusterId as string;
    await prepareDirectory(directory, intent);

    const nowMs = Date.now();
    const caFingerprint =
      this.#flags.tls === true ? createInitialCa(systemRandom, directory, clusterId, nowMs) : null;
    const cluster = { clusterId, caFingerprint };
    return { clusterId, adminToken: createInitialToken(systemRandom, directory, cluster, nowMs) };
  }

  async start(
    id: number,
    flags: ManagerOptions = {},
    options: Partial<OpenOptions> = {},
  ): Promise<RunningManager> {
    const manager = await startManager({ ...this.flagsOf(id), ...flags }, options);
    this.running.set(id, manager);
    this.#closers.push(() => (this.running.get(id) === manager ? this.stop(id) : undefined));
    return manager;
  }

  /** Closes a client or a worker with the cluster, before the managers that were started earlier. */
  closing<Thing extends { close(): unknown }>(thing: Thing): Thing {
    this.#closers.push(() => thing.close());
    return thing;
  }

  portsOf(id: number): Ports {
    return this.#ports[id - 1] as Ports;
  }

  flagsOf(id: number): ManagerOptions {
    const { api, peer } = this.portsOf(id);
    return {
      ...(this.#initialCluster.length > 0
        ? { initialCluster: this.#initialCluster }
        : { listen: `127.0.0.1:${api}` }),
      ...this.#flags,
      name: `m${id}`,
      listenPeer: `127.0.0.1:${peer}`,
      dataDir: this.directoryOf(id),
    };
  }

  addressOf(id: number): string {
    return `${this.#flags.tls === true ? 'https' : 'http'}://127.0.0.1:${this.portsOf(id).api}`;
  }

  directoryOf(id: number): string {
    return join(this.root, `m${id}`);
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
    await waitUntil('a leader', () => this.leader !== null);
    return this.leader as number;
  }

  /** Makes a single manager behave as if it had found data of an earlier cluster version. */
  async lowerVersion(version: ClusterVersion): Promise<void> {
    const { replica } = this.at(await this.leads());
    await waitUntil('the first version', () => !isVersionUnset(replica.state.version));
    replica.state.version = version;
  }

  get follower(): number {
    return [...this.running.keys()].find((id) => id !== this.leader) as number;
  }

  at(id: number): RunningManager {
    return this.running.get(id) as RunningManager;
  }

  /** Submits as a client does: retries across leader changes, without creating duplicates. */
  async submit(id: number, requests: TaskRequest[]): Promise<readonly SubmitResult[]> {
    const settled = ({ error }: SubmitResult): boolean =>
      !ELECTION_ERRORS.includes(error?.code ?? '');
    const input = { params: {}, query: {}, body: requests };
    const response = await this.ask(id, 'submitTasks', input, ({ results }) =>
      results.every(settled),
    );
    return response.results;
  }

  /** Asks this manager until it gives a response that `isAccepted` accepts. */
  async ask<Name extends RouteName>(
    id: number,
    name: Name,
    input: RequestInput<Name>,
    isAccepted: (response: ResponseOf<Name>) => boolean,
  ): Promise<ResponseOf<Name>> {
    let result: RequestResult<Name> | null = null;
    const tryOnce = async (): Promise<boolean> => {
      result = await this.call.call(this.at(id).apiAddress, name, input, { timeoutMs: CALL_MS });
      if (result.kind === 'ok') return isAccepted(result.response);
      if (result.kind === 'unreachable' || !ELECTION_ERRORS.includes(result.problem.code))
        throw new Error(JSON.stringify(result));
      return false;
    };

    await waitUntil(() => `manager ${id} to answer ${name}: ${JSON.stringify(result)}`, tryOnce);
    return (result as unknown as { readonly response: ResponseOf<Name> }).response;
  }

  async close(): Promise<void> {
    for (const close of this.#closers.splice(0).reverse()) await close();
    await rm(this.root, { recursive: true, force: true });
  }
}

/** Starts a leader and two followers with TLS. The last two join with a token. */
export async function startTlsCluster(t: Owner, flags: ManagerOptions = {}, clock = systemClock) {
  const cluster = await InProcessCluster.create(t, 1, { tls: true, ...flags });
  const closing = cluster.closing.bind(cluster);
  const { clusterId, adminToken } = await cluster.init();
  const m1 = await cluster.start(1, {}, { clock });

  const admin = closing(new QuorateClient({ managers: [m1.apiAddress], token: adminToken }));
  const managerToken = (await admin.tokens.create({ name: 'managers', role: 'manager' })).token;
  const withToken = (token: string): Transport => closing(createHttpTransport({ token }));

  async function joinManager(): Promise<RunningManager> {
    const id = await cluster.add();

    // `createJoinIntent` waits five seconds for one response, and a starved machine can stall for
    // longer. So the call is repeated, as a manager that joins by itself would repeat it.
    await waitUntil('a response from the first manager', async () => {
      try {
        const intent = await createJoinIntent(withToken(managerToken), m1.apiAddress, systemRandom);
        await prepareDirectory(cluster.directoryOf(id), intent);
        return true;
      } catch (error) {
        if (error instanceof QuorateError && error.code === 'noLeader') return false;
        throw error;
      }
    });

    return cluster.start(id, {}, { clock, token: () => managerToken });
  }

  const managers = [m1, await joinManager(), await joinManager()];
  await waitUntil('three voters', () => m1.replica.status().configuration.voters.length === 3);

  return {
    cluster,
    root: cluster.root,
    closing,
    clusterId,
    adminToken,
    admin,
    managerToken,
    withToken,
    joinManager,
    m1,
    managers,
  };
}
