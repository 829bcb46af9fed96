import type { ResponseOf } from '../../protocol/http.ts';
import type { ManagersResponse, ManagerView } from '../../protocol/schemas/managers.ts';
import type { Caller } from '../caller.ts';
import type { List } from '../list.ts';

/** `client.managers`: the members of the Raft cluster. */
export class ManagersApi {
  readonly #caller: Caller;

  constructor(caller: Caller) {
    this.#caller = caller;
  }

  /**
   * The managers as the leader knows them: each with its role, its addresses, its `lag` in log
   * entries, and in `silentMs` how long the leader has had no connection to it (0 if connected).
   */
  list(): List<ManagerView> {
    return this.#caller.list('listManagers', {}, (page) => page.managers);
  }

  /** The managers together with the id of the cluster and the state of its membership. */
  getMembership(): Promise<ManagersResponse> {
    return this.#caller.request('listManagers', {});
  }

  /**
   * Removes a manager for good, and resolves when that is committed. Its process may run for a
   * moment longer. Needs the role admin.
   *
   * @throws QuorateError managerNotFound, quorumAtRisk, membershipChangeInProgress.
   */
  delete(name: string): Promise<void> {
    return this.#caller.remove('removeManager', name, 'managerNotFound');
  }

  /**
   * Asks the leader to make a learner a voter, and returns the manager. Needs the role admin.
   *
   * The leader promotes the learner once the learner has caught up, so the returned role can still
   * be `learner`. Before you stop another manager, wait until `list` shows the role `follower`.
   * The promotion survives a restart of the learner or the leader, and `demote` withdraws it.
   *
   * @throws QuorateError managerNotFound, membershipChangeInProgress; quorumAtRisk if the leader
   * cannot reach the learner; invalidRequest if there would be too many voters.
   */
  promote(name: string): Promise<ManagerView> {
    return this.#caller.request('promoteManager', { params: { id: name } });
  }

  /**
   * Makes a voter a learner until it is promoted, and returns it. Needs the role admin.
   *
   * @throws QuorateError managerNotFound, quorumAtRisk, membershipChangeInProgress.
   */
  demote(name: string): Promise<ManagerView> {
    return this.#caller.request('demoteManager', { params: { id: name } });
  }

  /**
   * Hands leadership to this manager, and returns it. Needs the role operate.
   *
   * @throws QuorateError managerNotFound; membershipChangeInProgress if it is not a voter, cannot
   * be reached, or has not caught up.
   */
  transferLeadership(name: string): Promise<ManagerView> {
    return this.#caller.request('transferLeadership', { params: { id: name } });
  }

  /**
   * Changes a manager's addresses: `peer` is HOST:PORT for managers, `api` a base URL. Needs the
   * role admin.
   *
   * @throws QuorateError managerNotFound, addressConflict; invalidRequest if it is still connected
   * at its old address.
   */
  move(name: string, to: { readonly peer: string; readonly api: string }): Promise<ManagerView> {
    return this.#caller.request('moveManager', { params: { id: name }, body: to });
  }

  /**
   * Whether the cluster keeps its quorum, and has a leader, if this manager stops now. If `ok` is
   * false, `code` and `reason` say why.
   *
   * @throws QuorateError managerNotFound.
   */
  okToStop(name: string): Promise<ResponseOf<'okToStopManager'>> {
    return this.#caller.request('okToStopManager', { params: { id: name } });
  }
}
