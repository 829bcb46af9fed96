import { QuorateError, fromProblem } from '../../protocol/errors.js';
import type { QueryOf, ResponseOf } from '../../protocol/http.js';
import type {
  ManagerView,
  ManagersResponse,
  Verification,
} from '../../protocol/schemas/managers.js';
import type { Overview, Throughput } from '../../protocol/schemas/overview.js';
import type { ClusterView, LeaderResponse } from '../../protocol/schemas/cluster.js';
import { type VerifyOptions, verifyState } from '../verify.js';
import { BaseClient } from './base.js';

/** The methods of `Client` for the cluster and its managers. */
export abstract class ClusterClient extends BaseClient {
  /**
   * The managers, the counts of tasks and nodes, the pauses and the warnings, as the leader sees
   * them. Without a leader, as any manager sees them.
   */
  async cluster(): Promise<ClusterView> {
    const managers = this.context.managers;
    if (managers.target === null) await managers.find(Math.min(1000, this.timeoutMs));
    const queried = managers.target;
    const view = await this.request('getCluster', {});
    if (view.role === 'leader') return view;
    // The target may have lost leadership and still respond, and would then stay the target.
    await managers.check();
    return managers.target === null || managers.target === queried
      ? view
      : this.request('getCluster', {});
  }

  /**
   * Like `cluster`, as the manager at the base URL `address` sees it. Does not retry.
   *
   * @throws QuorateError noLeader if that manager cannot be reached.
   */
  async clusterAt(address: string): Promise<ClusterView> {
    this.#checkOpen();
    const result = await this.context.transport.call(
      address,
      'getCluster',
      { params: {}, query: {}, body: null },
      { timeoutMs: this.limitsFor().attemptMs },
    );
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
  async leader(): Promise<LeaderResponse> {
    this.#checkOpen();
    const queried = this.context.managers.addresses.map((address) =>
      this.context.transport.call(
        address,
        'getLeader',
        { params: {}, query: {}, body: null },
        { timeoutMs: Math.min(this.limitsFor().attemptMs, 1000) },
      ),
    );
    let best: LeaderResponse | null = null;
    for (const result of await Promise.all(queried)) {
      if (result.kind !== 'ok') continue;
      const { leader, term } = result.response;
      if (best === null || term > best.term || (term === best.term && leader !== null))
        best = result.response;
    }
    if (best === null)
      throw new QuorateError(
        'noLeader',
        `no manager responded: tried ${this.context.managers.addresses.join(', ')}`,
      );
    return best;
  }

  /**
   * The first page of the dashboard: managers, nodes, queues, alerts, and how many tasks ended in
   * the last hours. Up to a second old.
   */
  overview(): Promise<Overview> {
    return this.request('getOverview', {});
  }

  /**
   * How many tasks finished in each step of a range (default `1h`), in all queues or in one. It is
   * counted from the finished tasks that are kept. A long history takes several calls: until then,
   * `completeSince` is later than `startAt`.
   */
  throughput(query: QueryOf<'getThroughput'> = {}): Promise<Throughput> {
    return this.request('getThroughput', { query });
  }

  /** Returns the configured and effective limits of the state, and its size, all in bytes. */
  getSettings(): Promise<ResponseOf<'getSettings'>> {
    return this.request('getSettings', {});
  }

  /**
   * Sets the cluster's name, and the limits for the size of the state and of large inputs (1 MiB to
   * 1 TiB each, else `invalidRequest`). Beyond them, submits are rejected with `stateFull`. Needs
   * the admin role.
   */
  updateSettings(settings: {
    readonly name?: string;
    readonly maxStateBytes?: number;
    readonly maxPayloadStorageBytes?: number;
    readonly autoCreateVolumes?: boolean;
  }): Promise<ResponseOf<'updateSettings'>> {
    return this.request('updateSettings', { body: settings });
  }

  /**
   * Compares the state of all managers at one revision. Needs the role `operate`. Resolves also if
   * they differ: check `outcome`. If `wait` ends first, `done` is false.
   */
  verify(options: VerifyOptions = {}): Promise<Verification> {
    return verifyState(
      {
        start: () => this.request('startVerification', {}),
        get: (revision) => this.request('getVerification', { params: { id: String(revision) } }),
      },
      this.context.clock,
      options,
    );
  }

  /**
   * Activates the newest cluster version that all managers know, and returns it. There is no
   * downgrade then. Needs the role admin.
   *
   * @throws QuorateError upgradeUnfinished if a manager is older or cannot be reached.
   */
  finishUpgrade(): Promise<ResponseOf<'finishUpgrade'>> {
    return this.request('finishUpgrade', {});
  }

  /**
   * The managers as the leader knows them: each with its role, its addresses, its `lag` in log
   * entries, and `silentMs`.
   */
  listManagers(): Promise<ManagersResponse> {
    return this.request('listManagers', {});
  }

  /**
   * Removes a manager for good, and resolves when that is committed. Its process may run for a
   * moment longer. Needs the role admin.
   *
   * @throws QuorateError managerNotFound, quorumAtRisk, membershipChangeInProgress.
   */
  removeManager(name: string): Promise<void> {
    return this.remove('removeManager', name, 'managerNotFound');
  }

  /**
   * Makes a learner a voter, and returns it. Needs the role admin.
   *
   * @throws QuorateError managerNotFound, quorumAtRisk, membershipChangeInProgress; invalidRequest
   * if there would be too many voters.
   */
  promoteManager(name: string): Promise<ManagerView> {
    return this.request('promoteManager', { params: { id: name } });
  }

  /**
   * Makes a voter a learner until it is promoted, and returns it. Needs the role admin.
   *
   * @throws QuorateError managerNotFound, quorumAtRisk, membershipChangeInProgress.
   */
  demoteManager(name: string): Promise<ManagerView> {
    return this.request('demoteManager', { params: { id: name } });
  }

  /**
   * Hands leadership to this manager, and returns it. Needs the role operate.
   *
   * @throws QuorateError managerNotFound; membershipChangeInProgress if it is not a voter, cannot
   * be reached, or has not caught up.
   */
  transferLeadership(name: string): Promise<ManagerView> {
    return this.request('transferLeadership', { params: { id: name } });
  }

  /**
   * Changes a manager's addresses: `peer` is HOST:PORT for managers, `api` a base URL. Needs the
   * role admin.
   *
   * @throws QuorateError managerNotFound, addressConflict; invalidRequest if it is still connected
   * at its old address.
   */
  moveManager(
    name: string,
    to: { readonly peer: string; readonly api: string },
  ): Promise<ManagerView> {
    return this.request('moveManager', { params: { id: name }, body: to });
  }

  /**
   * Whether the cluster keeps its quorum if this manager stops now. If `ok` is false, `code` and
   * `reason` say why.
   *
   * @throws QuorateError managerNotFound.
   */
  okToStop(name: string): Promise<ResponseOf<'okToStopManager'>> {
    return this.request('okToStopManager', { params: { id: name } });
  }

  #checkOpen(): void {
    if (this.context.managers.closed)
      throw new QuorateError('shuttingDown', 'the client was closed');
  }
}
