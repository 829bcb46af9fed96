import type { Alert } from '../../model/alert.ts';
import { fromProblem, QuorateError } from '../../protocol/errors.ts';
import type { QueryOf, RequestInput, ResponseOf } from '../../protocol/http.ts';
import type {
  ClusterView,
  LeaderResponse,
  PausesResponse,
} from '../../protocol/schemas/cluster.ts';
import type { Verification } from '../../protocol/schemas/managers.ts';
import type { Overview, Throughput } from '../../protocol/schemas/overview.ts';
import type { Usage } from '../../protocol/schemas/usage.ts';
import type { Caller } from '../caller.ts';
import { type VerifyOptions, verifyState } from '../managers/verify-state.ts';
import { retryThroughProxy } from '../transport/retry.ts';

/** The calls that also work without a leader wait at most this long to learn who leads. */
const FIND_LEADER_MS = 1000;

/** `client.cluster`: the status and settings of the cluster as a whole. */
export class ClusterApi {
  readonly #caller: Caller;

  constructor(caller: Caller) {
    this.#caller = caller;
  }

  /**
   * Returns the managers, the counts of tasks and nodes, and the pauses. The leader answers if
   * there is one, and otherwise any manager does.
   */
  async get(): Promise<ClusterView> {
    // `managers.target` is the manager that gets this client's calls, or null if no leader is
    // known.
    const managers = this.#caller.context.managers;
    if (managers.target === null)
      await managers.find(Math.min(FIND_LEADER_MS, this.#caller.timeoutMs));
    const view = await this.#caller.request('getCluster', {});
    if (view.role === 'leader') return view;

    // Look for a newer leader. A deposed leader still responds, so it would otherwise stay the
    // target.
    await managers.check();
    return managers.target === null ? view : this.#askLeader('getCluster');
  }

  /**
   * Like `get`, as the manager at the base URL `address` sees it. Retries only a proxy's errors.
   *
   * @throws QuorateError noLeader if that manager cannot be reached.
   */
  getAt(address: string): Promise<ClusterView> {
    return this.#askManager(address, 'getCluster');
  }

  /**
   * Returns the problems that need a person, worst first. The leader answers if there is one, and
   * otherwise any manager does. With `address`, only the manager at that base URL is asked.
   *
   * @throws QuorateError noLeader if none of the managers that were asked can be reached.
   */
  async getAlerts(address?: string): Promise<Alert[]> {
    if (address !== undefined) return (await this.#askManager(address, 'getAlerts')).alerts;
    // Any manager would answer, so first make the leader the target of requests, if there is one.
    await this.get();
    return (await this.#askLeader('getAlerts')).alerts;
  }

  async #askLeader<Name extends 'getCluster' | 'getAlerts'>(name: Name): Promise<ResponseOf<Name>> {
    // The compiler can check the input for this union, but not for the type parameter.
    const route: 'getCluster' | 'getAlerts' = name;
    const result = await this.#caller.execute(route, { query: { view: 'leader' } });
    // If the leader's view is not available, any manager's view will do.
    const response = result.kind === 'ok' ? result.response : await this.#caller.request(route, {});
    return response as ResponseOf<Name>;
  }

  #callAt<Name extends 'getCluster' | 'getAlerts' | 'getLeader'>(
    address: string,
    name: Name,
    timeoutMs: number,
  ) {
    const { context } = this.#caller;
    const input = { params: {}, query: {}, body: null } as RequestInput<Name>;
    return retryThroughProxy(context, timeoutMs, () =>
      context.transport.call(address, name, input, { timeoutMs }),
    );
  }

  async #askManager<Name extends 'getCluster' | 'getAlerts'>(
    address: string,
    name: Name,
  ): Promise<ResponseOf<Name>> {
    this.#checkOpen();
    const result = await this.#callAt(address, name, this.#caller.limitsFor().attemptMs);
    if (result.kind === 'ok') return result.response;
    if (result.kind === 'rejected') throw fromProblem(result.problem);
    if (result.permanent !== undefined) throw fromProblem(result.permanent);
    throw new QuorateError(
      'noLeader',
      `the manager at ${address} could not be reached: ${result.reason}`,
    );
  }

  /**
   * Asks all known managers, and returns the response with the highest term. Its `leader` is null
   * during an election.
   *
   * @throws QuorateError noLeader if no manager responds.
   */
  async getLeader(): Promise<LeaderResponse> {
    this.#checkOpen();
    // `usable` has the addresses that the user has given, or that have answered before. The others
    // may be unreachable from this network, so they are asked only if necessary.
    const { addresses, usable } = this.#caller.context.managers;
    const timeoutMs = Math.min(this.#caller.limitsFor().attemptMs, FIND_LEADER_MS);

    const ask = (asked: readonly string[]) =>
      Promise.all(asked.map((address) => this.#callAt(address, 'getLeader', timeoutMs)));
    const results = await ask(usable);
    const knowsLeader = results.some(
      (result) => result.kind === 'ok' && result.response.leader !== null,
    );
    if (!knowsLeader) {
      const untried = addresses.filter((address) => !usable.includes(address));
      results.push(...(await ask(untried)));
    }

    let best: LeaderResponse | null = null;
    for (const result of results) {
      if (result.kind === 'ok' && isBetterInformed(result.response, best)) best = result.response;
    }
    if (best === null)
      throw new QuorateError(
        'noLeader',
        `no manager responded: tried ${this.#caller.context.managers.addresses.join(', ')}`,
      );
    return best;
  }

  /**
   * The first page of the dashboard: managers, nodes, queues, alerts, and how many tasks ended in
   * the last hour. Up to a second old.
   * @internal
   */
  getOverview(): Promise<Overview> {
    return this.#caller.request('getOverview', {});
  }

  /**
   * How many tasks finished in each interval of a range (default `1h`), in all queues or in one.
   * Deleted tasks count too. Counts before `completeSince` may be too low, as after a restart.
   * @internal
   */
  getThroughput(query: QueryOf<'getThroughput'> = {}): Promise<Throughput> {
    return this.#caller.request('getThroughput', { query });
  }

  /**
   * The CPU (in thousandths of a core) and memory (in MiB) of running tasks, next to their limits,
   * and the sums for each service. Select tasks with `taskId`, `serviceId`, `queue`, `nodeId` or
   * `kind`. `tasks` has the `limit` tasks (default 100) that use the most memory, or the most CPU
   * with `order: 'cpu'`. Workers read the figures from control groups or the container engine about
   * every five seconds. A task without figures, such as a handler, has the reason in `unavailable`.
   *
   * @throws QuorateError taskNotFound, serviceNotFound.
   */
  getUsage(query: QueryOf<'getUsage'> = {}): Promise<Usage> {
    return this.#caller.request('getUsage', { query });
  }

  /** Returns the configured and effective limits of the state, and its size, all in bytes. */
  getSettings(): Promise<ResponseOf<'getSettings'>> {
    return this.#caller.request('getSettings', {});
  }

  /**
   * Sets the cluster's name, and the limits for the size of the state and of stored inputs (1 MiB
   * to 1 TiB each, else `invalidRequest`). Beyond them, submits are rejected with `stateFull`.
   * Needs the admin role.
   */
  updateSettings(settings: {
    readonly name?: string;
    readonly maxStateBytes?: number;
    readonly maxPayloadStorageBytes?: number;
    readonly autoCreateVolumes?: boolean;
  }): Promise<ResponseOf<'updateSettings'>> {
    return this.#caller.request('updateSettings', { body: settings });
  }

  /**
   * Compares the state of all managers at one revision. Needs the role `operate`. The call resolves
   * even if the states differ, so check `outcome`. If the time in `wait` runs out first, `done` is
   * false.
   */
  verify(options: VerifyOptions = {}): Promise<Verification> {
    return verifyState(
      {
        start: () => this.#caller.request('startVerification', {}),
        get: (revision) =>
          this.#caller.request('getVerification', { params: { id: String(revision) } }),
      },
      this.#caller.context.clock,
      options,
    );
  }

  /**
   * Activates the newest cluster version that all managers support, and returns that version. After
   * this, you cannot downgrade. Needs the role admin.
   * @throws QuorateError upgradeUnfinished if a manager is older or cannot be reached.
   */
  finishUpgrade(): Promise<ResponseOf<'finishUpgrade'>> {
    return this.#caller.request('finishUpgrade', {});
  }

  /**
   * Stops starting the tasks of all queues. Running ones continue. Returns all pauses. Needs the
   * role operate.
   */
  pause(): Promise<PausesResponse> {
    return this.#caller.request('pause', { body: {} });
  }

  /**
   * Ends the pause of the whole cluster, and returns the pauses of individual queues, which remain.
   * Needs the role operate.
   */
  resume(): Promise<PausesResponse> {
    return this.#caller.request('resume', { body: {} });
  }

  #checkOpen(): void {
    if (this.#caller.context.managers.closed)
      throw new QuorateError('shuttingDown', 'the client was closed');
  }
}

function isBetterInformed({ term, leader }: LeaderResponse, best: LeaderResponse | null): boolean {
  if (best === null) return true;
  return term === best.term ? leader !== null : term > best.term;
}
