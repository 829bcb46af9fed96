import type { EventView } from '../protocol/events.ts';
import type { QueryOf } from '../protocol/http.ts';
import type { AuditEvent } from '../protocol/schemas/events.ts';
import type { ApplyResult, Manifest } from '../protocol/schemas/services.ts';
import { type ClientOptions, checkFinite } from './caller.ts';
import { limitArguments } from './check-arguments.ts';
import { checkOptions, requireFields, requireValues } from './check-options.ts';
import { copyValue } from './copy-value.ts';
import { type EventOptions, follow } from './events.ts';
import type { AnyWork, ByHandler, ManifestOf } from './handler-types.ts';
import type { List } from './list.ts';
import { ApplicationsApi, type ApplyOptions } from './resources/applications.ts';
import { BackupsApi } from './resources/backups.ts';
import { CaApi } from './resources/ca.ts';
import { ChannelsApi } from './resources/channels.ts';
import { ClusterApi } from './resources/cluster.ts';
import { ManagersApi } from './resources/managers.ts';
import { NodesApi } from './resources/nodes.ts';
import { QueuesApi } from './resources/queues.ts';
import { SchedulesApi } from './resources/schedules.ts';
import { SecretsApi } from './resources/secrets.ts';
import { ServicesApi } from './resources/services.ts';
import { TokensApi } from './resources/tokens.ts';
import { VolumesApi } from './resources/volumes.ts';
import { WorkflowsApi } from './resources/workflows.ts';
import { expandDefinition, type Fields, isFields } from './short-forms.ts';
import { TaskChanges } from './task-changes.ts';
import { toQuery } from './transport/request.ts';

/**
 * A client of the cluster over a given transport. The client finds the leader, repeats calls that
 * have failed, and combines concurrent submits into one request. If the cluster rejects a call, the
 * error is a QuorateError with a stable `code`.
 *
 * The calls for tasks are methods of the client itself, which it inherits. The calls for every other
 * resource are grouped in a field, such as `client.queues`.
 */
export class Client<
  Name extends string = string,
  Work extends AnyWork = AnyWork,
> extends TaskChanges<Name, Work> {
  /** The settings, counts and pauses of queues. */
  readonly queues: QueuesApi;
  /** Tasks and workflows that are submitted at certain times. */
  readonly schedules: SchedulesApi<Work>;
  /** Graphs and arrays of tasks. */
  readonly workflows: WorkflowsApi<Work>;
  /**
   * Programs and containers that are kept running.
   * @beta This is a preview, which is less proven than the rest of Quorate.
   */
  readonly services: ServicesApi;
  /**
   * Applications. Each owns the services, schedules and volumes of a manifest that has a name.
   * @beta This is a preview, which is less proven than the rest of Quorate.
   */
  readonly applications: ApplicationsApi;
  /**
   * Named directories whose data outlives a task.
   * @beta This is a preview, which is less proven than the rest of Quorate.
   */
  readonly volumes: VolumesApi;
  /**
   * The secrets that the cluster keeps for applications.
   * @beta This is a preview, which is less proven than the rest of Quorate.
   */
  readonly secrets: SecretsApi;
  /** The store for backups, and the backups in it. */
  readonly backups: BackupsApi;
  /** The channels to which the cluster sends notifications. */
  readonly channels: ChannelsApi;
  /** The workers that have joined the cluster. */
  readonly nodes: NodesApi;
  /** The members of the Raft cluster. */
  readonly managers: ManagersApi;
  /** The credentials of people, programs and nodes. */
  readonly tokens: TokensApi;
  /** The cluster's certificate authority. */
  readonly ca: CaApi;
  /** The status and settings of the cluster as a whole. */
  readonly cluster: ClusterApi;

  constructor(options: ClientOptions, { waitsEndInOutage = false } = {}) {
    super(options, { waitsEndInOutage });

    const { caller } = this;
    this.queues = new QueuesApi(caller);
    this.schedules = new SchedulesApi(caller);
    this.workflows = new WorkflowsApi(caller);
    this.services = new ServicesApi(caller);
    this.applications = new ApplicationsApi(caller);
    this.volumes = new VolumesApi(caller, (taskId) => this.waitFor(taskId));
    this.backups = new BackupsApi(caller);
    this.secrets = new SecretsApi(caller);
    this.channels = new ChannelsApi(caller);
    this.nodes = new NodesApi(caller, this);
    this.managers = new ManagersApi(caller);
    this.tokens = new TokensApi(caller);
    this.ca = new CaApi(caller);
    this.cluster = new ClusterApi(caller);
  }

  /**
   * Creates or changes services, queues and schedules, and returns the differences. Either the
   * whole manifest is stored, or none of it. The call does not wait for rollouts; use
   * `applications.waitFor` for that if the result has a `deployment`, and else `services.waitFor`.
   * @throws QuorateError invalidRequest (with the path of the field), permissionDenied,
   * ownerConflict, serviceConflict, upgradeUnfinished, stateFull.
   */
  async apply(manifest: ManifestOf<Work>, options: ApplyOptions = {}): Promise<ApplyResult> {
    checkOptions('apply', options, {
      dryRun: 'boolean',
      prune: 'boolean',
      adopt: 'boolean',
      replace: 'boolean',
      source: true,
    });
    if (options.prune === true && isFields(manifest)) requirePrunedParts(manifest);

    const query: QueryOf<'apply'> = options.source === undefined ? {} : { source: options.source };
    for (const flag of ['dryRun', 'prune', 'adopt', 'replace'] as const) {
      if (options[flag] !== undefined) query[flag] = options[flag] ? 'true' : 'false';
    }
    return this.caller.request('apply', {
      query,
      body: checkFinite(expandDefinition<Manifest>(manifest)),
    });
  }

  /**
   * Streams the events of the cluster: `for await (const event of client.events({ after }))`. No
   * event is missed or delivered twice, even across a failover. To continue after a restart or in
   * another client, pass the `cursor` of the last event as `after`.
   * @throws CompactedError if the events after that cursor have been deleted. The error's `cursor`
   * is the oldest cursor that still works.
   */
  events(options: ByHandler<EventOptions, Name> = {}): AsyncGenerator<EventView, void, undefined> {
    return follow(this.caller.context, toQuery(copyValue(options)), this.caller.timeoutMs);
  }

  /**
   * Lists the events in the event log, newest first. `since` is in milliseconds since 1970. Only
   * admins can see changes to tokens and CAs.
   *
   * @throws QuorateError invalidRequest for an unknown `type` or `action`.
   */
  listAuditEvents(
    filter: Omit<ByHandler<QueryOf<'listAuditEvents'>, Name>, 'cursor'> = {},
  ): List<AuditEvent> {
    return this.caller.list('listAuditEvents', { query: toQuery(filter) }, (page) => page.events);
  }

  /**
   * The last known status of each manager while the client is searching for a leader. At other
   * times this is null.
   * @internal
   */
  get withoutLeader(): string | null {
    const { managers } = this.caller.context;
    return managers.searching ? managers.summary() : null;
  }
}

// The calls that must refuse a surplus argument, each with its number of parameters.
limitArguments('', Client, { cancel: 2, cancelTasks: 2, retry: 2, retryTasks: 2, apply: 2 });
limitArguments('', Client, { signal: 4, wake: 2, updateTask: 2, deleteTask: 1, purgeTasks: 2 });
limitArguments('', Client, { rerun: 2, retryNamed: 2, updateTasks: 3, deleteTasks: 2 });
limitArguments('queues.', QueuesApi, { upsert: 2, update: 2, reset: 1, pause: 1, resume: 2 });
limitArguments('queues.', QueuesApi, { pauseGroup: 2, resumeGroup: 2, updateGroup: 3 });
limitArguments('schedules.', SchedulesApi, { upsert: 2, delete: 1, pause: 1, resume: 1, run: 2 });
limitArguments('services.', ServicesApi, { upsert: 2, scale: 2, delete: 1, exec: 3 });
limitArguments('services.', ServicesApi, { restart: 2, rollback: 2 });
limitArguments('applications.', ApplicationsApi, { rollback: 2, delete: 1 });
limitArguments('volumes.', VolumesApi, { move: 3, delete: 1, deleteCopy: 2 });
limitArguments('volumes.', VolumesApi, { planRestore: 2, restore: 2 });
limitArguments('secrets.', SecretsApi, { set: 2, revert: 3, delete: 2 });
limitArguments('backups.', BackupsApi, { setStore: 1, deleteStore: 0, delete: 1 });
limitArguments('channels.', ChannelsApi, { upsert: 2, mute: 1, delete: 1 });
limitArguments('nodes.', NodesApi, { drain: 2, undrain: 1, delete: 1 });
limitArguments('managers.', ManagersApi, { delete: 1, promote: 1, demote: 1 });
limitArguments('managers.', ManagersApi, { transferLeadership: 1, move: 2 });
limitArguments('tokens.', TokensApi, { create: 1, revoke: 1 });
limitArguments('ca.', CaApi, { rotate: 0, prune: 1, setRecoveryKey: 1 });
limitArguments('cluster.', ClusterApi, { pause: 0, resume: 0 });
limitArguments('cluster.', ClusterApi, { updateSettings: 1, finishUpgrade: 0 });

/** An undefined service would be left out of the request, and `prune` would then remove it. */
function requirePrunedParts(manifest: Fields): void {
  for (const section of ['services', 'schedules', 'registries']) {
    if (!(section in manifest)) continue;
    requireFields('apply with prune', section, manifest[section]);
    requireValues(`apply with prune: ${section}`, manifest[section] as Fields);
  }
}
