import type { QueueOptions, QueueView } from '../../protocol/schemas/queues.js';
import type { PausesResponse } from '../../protocol/schemas/cluster.js';
import type { QueryOf } from '../../protocol/http.js';
import type { QueueHistory } from '../../protocol/schemas/overview.js';
import { checkFinite } from './base.js';
import { ServiceClient } from './services.js';

/** The methods of `Client` for queues. */
export abstract class QueueClient extends ServiceClient {
  /** The queues that have settings, a pause or tasks, sorted by name. Reads all pages. */
  async listQueues(): Promise<QueueView[]> {
    const queues: QueueView[] = [];
    for await (const page of this.pages('listQueues', {})) queues.push(...page.queues);
    return queues;
  }

  /**
   * The settings and counts of a queue. An unused one has default settings and counts of 0.
   *
   * @throws QuorateError permissionDenied if the token is limited to other queues.
   */
  getQueue(name: string): Promise<QueueView> {
    return this.request('getQueue', { params: { id: name } });
  }

  /**
   * The backlog, wait and run time of a queue in each step of a range (default `1h`). Managers
   * keep them in memory: they survive a failover, but not a restart of all managers.
   *
   * @throws QuorateError permissionDenied if the token is limited to other queues.
   */
  getQueueHistory(name: string, query: QueryOf<'getQueueHistory'> = {}): Promise<QueueHistory> {
    return this.request('getQueueHistory', { params: { id: name }, query });
  }

  /**
   * Replaces the settings of a queue; omitted ones get their defaults. A pause and the used part of
   * a rate limit stay, so a program can call this at each start. Needs the role operate.
   *
   * @throws QuorateError invalidRequest (with field and reason), tooManyQueues, stateFull.
   */
  async upsertQueue(name: string, options: QueueOptions): Promise<QueueView> {
    return this.request('upsertQueue', { params: { id: name }, body: checkFinite(options) });
  }

  /** Like `upsertQueue`, but changes only the given settings. null restores a default. */
  async updateQueue(name: string, changes: QueueOptions): Promise<QueueView> {
    return this.request('updateQueue', { params: { id: name }, body: checkFinite(changes) });
  }

  /**
   * Removes the settings of a queue, and returns it. Its tasks and its pause stay. Needs the role
   * operate.
   */
  resetQueue(name: string): Promise<QueueView> {
    return this.request('resetQueue', { params: { id: name } });
  }

  /**
   * Stops starting this queue's tasks, or all. Running ones continue. Returns all pauses. Needs the
   * role operate.
   *
   * @throws QuorateError tooManyPauses.
   */
  pause(queue?: string): Promise<PausesResponse> {
    return this.request('pause', { body: queue === undefined ? {} : { queue } });
  }

  /**
   * Starts tasks again, and returns the remaining pauses. A queue that was paused by name must be
   * resumed by name. That also ends the postponements of the queue and its groups. Needs the role
   * operate.
   */
  resume(queue?: string): Promise<PausesResponse> {
    return this.request('resume', { body: queue === undefined ? {} : { queue } });
  }
}
