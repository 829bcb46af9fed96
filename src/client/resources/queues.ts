import type { QueryOf } from '../../protocol/http.ts';
import type { PausesResponse } from '../../protocol/schemas/cluster.ts';
import type { QueueHistory } from '../../protocol/schemas/overview.ts';
import type {
  GroupLimitOptions,
  GroupView,
  QueueOptions,
  QueueView,
} from '../../protocol/schemas/queues.ts';
import { type Caller, checkFinite } from '../caller.ts';
import { checkOptions, requireFields, requireValues } from '../check-options.ts';
import type { List } from '../list.ts';

/** `client.queues`: the settings, counts and pauses of queues. */
export class QueuesApi {
  readonly #caller: Caller;

  constructor(caller: Caller) {
    this.#caller = caller;
  }

  /** The queues that have settings, a pause or tasks, sorted by name. */
  list(): List<QueueView> {
    return this.#caller.list('listQueues', {}, (page) => page.queues);
  }

  /**
   * Returns the settings and counts of a queue. An unused queue has the default settings, and
   * counts of 0. `times` has the percentiles of recent waits and run times in milliseconds, and
   * `slowest` lists the recent tasks that ran longest.
   * @throws QuorateError permissionDenied if the token is limited to other queues.
   */
  get(name: string): Promise<QueueView> {
    return this.#caller.request('getQueue', { params: { id: name } });
  }

  /**
   * Returns the backlog, wait and run time of a queue in each interval of a range (default `1h`).
   * The managers keep this history in memory, so it survives a failover, but not a restart of all
   * managers.
   * @throws QuorateError permissionDenied if the token is limited to other queues.
   */
  getHistory(name: string, query: QueryOf<'getQueueHistory'> = {}): Promise<QueueHistory> {
    return this.#caller.request('getQueueHistory', { params: { id: name }, query });
  }

  /**
   * The groups of a queue with the longest waits, or with `order: 'backlog'` those with the largest
   * backlogs. Returns at most `limit` groups (default 20, at most 100), and the total number of
   * groups.
   *
   * @throws QuorateError permissionDenied if the token is limited to other queues.
   */
  getGroups(
    name: string,
    query: Omit<QueryOf<'listGroups'>, 'group'> = {},
  ): Promise<{ groups: GroupView[]; total: number }> {
    return this.#caller.request('listGroups', { params: { id: name }, query });
  }

  /**
   * The counts of one group of a queue, and what holds the group back. This does not list its
   * tasks, so it is cheap for a group of any size. A group without unfinished tasks has counts of
   * 0.
   *
   * @throws QuorateError permissionDenied if the token is limited to other queues.
   */
  async getGroup(name: string, group: string): Promise<GroupView> {
    // Without a group in the query, the response would begin with some other group.
    const query = { group: group ?? '' };
    const { groups } = await this.#caller.request('listGroups', { params: { id: name }, query });
    return groups[0] as GroupView;
  }

  /**
   * Replaces the settings of a queue. Omitted settings get their defaults. A paused queue stays
   * paused, and the part of a rate limit that has been used stays used, so a program can safely
   * call this each time it starts. Needs the role operate.
   * @throws QuorateError invalidRequest (with field and reason), tooManyQueues, stateFull.
   */
  async upsert(name: string, options: QueueOptions): Promise<QueueView> {
    requireFields('queues.upsert', 'the settings', options);
    return this.#caller.request('upsertQueue', {
      params: { id: name },
      body: checkFinite(options),
    });
  }

  /**
   * Like `upsert`, but changes only the given settings. null restores a default. `quorate apply`
   * keeps these settings, unless its file names them. To change limits, a token with the grant
   * `controlsQueues` is enough.
   */
  async update(name: string, changes: QueueOptions): Promise<QueueView> {
    return this.#caller.request('updateQueue', {
      params: { id: name },
      body: checkFinite(changes),
    });
  }

  /**
   * Removes the settings of a queue, and returns the queue. The queue's tasks are kept, and a
   * paused queue stays paused. Needs the role operate.
   */
  reset(name: string): Promise<QueueView> {
    return this.#caller.request('resetQueue', { params: { id: name } });
  }

  /**
   * Stops starting this queue's tasks. Running ones continue. Returns all pauses. Needs the
   * role operate or the grant `controlsQueues`. To pause only one group, use `pauseGroup`.
   *
   * @throws QuorateError tooManyPauses.
   */
  pause(name: string): Promise<PausesResponse> {
    return this.#caller.request('pause', { body: toPauseBody(name) });
  }

  /**
   * Ends the pause of this queue, and any postponement of the queue or its groups. Returns the
   * remaining pauses. A paused group stays paused. Needs the same rights as `pause`.
   *
   * If a failed task has halted its group, pass the id of that task as `after`. The call then only
   * lets that group continue, skipping the task and the failed tasks before it.
   * @throws QuorateError taskNotFound or taskNotFinished, for `after`.
   */
  async resume(name: string, options: { readonly after?: string } = {}): Promise<PausesResponse> {
    checkOptions('queues.resume', options, { after: true });
    requireValues('queues.resume', options);
    return this.#caller.request('resume', { body: { ...options, ...toPauseBody(name) } });
  }

  /**
   * Stops starting the tasks of one group of a queue, including tasks that are submitted later.
   * Running tasks and the other groups continue. The pause lasts until `resumeGroup`, even if the
   * queue is resumed or gets new settings. Returns the group. Needs the same rights as `pause`.
   *
   * @throws QuorateError tooManyPauses if 1,000 groups of the queue are paused.
   */
  pauseGroup(name: string, group: string): Promise<GroupView> {
    return this.#caller.request('pauseGroup', { params: { id: name }, body: { group } });
  }

  /**
   * Ends the pause of one group, and any postponement of that group. Returns the group. Needs the
   * same rights as `pause`.
   */
  resumeGroup(name: string, group: string): Promise<GroupView> {
    return this.#caller.request('resumeGroup', { params: { id: name }, body: { group } });
  }

  /**
   * Changes the given limits of one group, which are its entry in the queue's `groupLimits`, and
   * returns the queue. null removes a limit, so that the queue's `perGroup` applies again. The rules
   * of `update` apply.
   * @throws QuorateError invalidRequest, for example if 256 other groups have limits.
   */
  async updateGroup(name: string, group: string, changes: GroupLimitOptions): Promise<QueueView> {
    return this.update(name, { groupLimits: { [group ?? '']: changes } });
  }
}

/** Turns a missing name into an invalid name, because a body without a name means all queues. */
const toPauseBody = (name: string | undefined) => ({ queue: name ?? '' });
