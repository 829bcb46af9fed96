import type { AuditEvent } from '../protocol/schemas/events.js';
import type { EventView } from '../protocol/events.js';
import type { QueryOf } from '../protocol/http.js';
import { type EventOptions, follow } from './events.js';
import type { AnyRun, ByHandler } from './handler-types.js';
import { toQuery } from './request.js';
import type { ApplyResult, Manifest } from '../protocol/schemas/services.js';
import { checkFinite } from './caller.js';
import type { List } from './list.js';
import { TaskClient } from './resources/tasks.js';
import { CaApi } from './resources/ca.js';
import { ClusterApi } from './resources/cluster.js';
import { ManagersApi } from './resources/managers.js';
import { NodesApi } from './resources/nodes.js';
import { QueuesApi } from './resources/queues.js';
import { SchedulesApi } from './resources/schedules.js';
import { ServicesApi } from './resources/services.js';
import { TokensApi } from './resources/tokens.js';
import { VolumesApi } from './resources/volumes.js';
import { WorkflowsApi } from './resources/workflows.js';

/**
 * A client of the cluster over a given transport. It finds the leader, repeats calls that failed,
 * and sends concurrent submits in one request. If the cluster rejects a call, the error is a
 * QuorateError with a stable `code`.
 *
 * Calls on tasks are its own methods. Every other resource is a field, such as `client.queues`.
 */
export class Client<Name extends string = string, Run extends AnyRun = AnyRun> extends TaskClient<
  Name,
  Run
> {
  /** The settings, counts and pauses of queues. */
  readonly queues: QueuesApi = new QueuesApi(this.caller);
  /** Tasks and workflows that are submitted at certain times. */
  readonly schedules: SchedulesApi<Run> = new SchedulesApi(this.caller);
  /** Graphs and arrays of tasks. */
  readonly workflows: WorkflowsApi<Run> = new WorkflowsApi(this.caller);
  /** Programs and containers that are kept running. */
  readonly services: ServicesApi = new ServicesApi(this.caller);
  /** Named directories whose data outlives a task. */
  readonly volumes: VolumesApi = new VolumesApi(this.caller);
  /** The workers that have joined the cluster. */
  readonly nodes: NodesApi = new NodesApi(this.caller, this);
  /** The members of the Raft cluster. */
  readonly managers: ManagersApi = new ManagersApi(this.caller);
  /** The credentials of people, programs and nodes. */
  readonly tokens: TokensApi = new TokensApi(this.caller);
  /** The cluster's certificate authority. */
  readonly ca: CaApi = new CaApi(this.caller);
  /** The status and settings of the cluster as a whole. */
  readonly cluster: ClusterApi = new ClusterApi(this.caller);

  /**
   * Creates or changes services, queues and schedules, and returns what differed. Nothing is applied
   * if any part is invalid. It does not wait for rollouts: see `services.waitFor`.
   *
   * @throws QuorateError invalidRequest (with the path of the field), permissionDenied,
   * serviceConflict, upgradeUnfinished, stateFull.
   */
  async apply(
    manifest: Manifest,
    options: { readonly dryRun?: boolean | undefined } = {},
  ): Promise<ApplyResult> {
    const query = options.dryRun ? ({ dryRun: 'true' } as const) : {};
    return this.caller.request('apply', { query, body: checkFinite(manifest) });
  }

  /**
   * The events of the cluster: `for await (const event of client.events({ after }))`. None is
   * missing or comes twice, also after a failover. To continue after a restart or in another
   * client, give the `cursor` of the last event as `after`.
   *
   * @throws CompactedError if the events after that cursor have been deleted. Its `cursor` is the
   * oldest one that works.
   */
  events(options: ByHandler<EventOptions, Name> = {}): AsyncGenerator<EventView, void, undefined> {
    return follow(this.caller.context, toQuery(options), this.caller.timeoutMs);
  }

  /**
   * The event log, newest first. `since` is in milliseconds since 1970. Only admins
   * see changes of tokens and CAs.
   *
   * @throws QuorateError invalidRequest for an unknown `type` or `action`.
   */
  listAuditEvents(
    filter: Omit<ByHandler<QueryOf<'listAuditEvents'>, Name>, 'cursor'> = {},
  ): List<AuditEvent> {
    return this.caller.list('listAuditEvents', { query: toQuery(filter) }, (page) => page.events);
  }
}
