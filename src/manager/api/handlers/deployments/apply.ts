/**
 * The manager's side of `quorate apply`. A manifest is the user's file, with queues, services and
 * schedules. If the file has a name, it is an application, and owns what it defines.
 *
 * 1. Plan: each entry of the file becomes an item, with a command and a description of its change.
 *    What has left the file is removed with `prune`, and otherwise gets the action `keep`.
 * 2. Check: the items' commands become the parts of one `applyManifest` command. The parts are
 *    checked before the proposal, so that a dry run reports their errors too.
 * 3. Describe: the changes get their warnings. A dry run ends here.
 * 4. Store: the command is proposed, unless nothing would change.
 */

import {
  findDeployment,
  withVersion,
} from '../../../../cluster/commands/deployments/apply-manifest.ts';
import { createPartCheck } from '../../../../cluster/commands/deployments/check-manifest.ts';
import { resolveSettings } from '../../../../cluster/commands/queues/settings.ts';
import { checkPermission } from '../../../../cluster/commands/table.ts';
import { checkApplication } from '../../../../cluster/queries/deployments/applications.ts';
import { findPlan } from '../../../../cluster/queries/deployments/deployments.ts';
import { isUpToDate, pinSecrets } from '../../../../cluster/queries/services/secrets.ts';
import { isSame, observeAll } from '../../../../cluster/queries/services/services.ts';
import type { NodeLoad } from '../../../../cluster/state/entries.ts';
import { getQueueSettings } from '../../../../cluster/state/queues/table.ts';
import type { ClusterState, NodeEntry } from '../../../../cluster/state/state.ts';
import { scopeOf } from '../../../../model/access/scope.ts';
import type { FileOrigin } from '../../../../model/application.ts';
import type { CommandOf, ManifestPart, Rejection } from '../../../../model/command.ts';
import { QUEUE_CHANGES, QUEUE_PATCH } from '../../../../model/options/queue.ts';
import { QUEUE_SETTINGS } from '../../../../model/queue.ts';
import type { Call, RecordedCall } from '../../../../model/repeated-call.ts';
import { listSecretIds } from '../../../../model/secret.ts';
import { getVersion, type Service, type ServiceVersion } from '../../../../model/service.ts';
import { listImageVolumeWarnings } from '../../../../model/services/image-volumes.ts';
import {
  bindManagers,
  formatManagers,
  MANAGERS_VARIABLE,
} from '../../../../model/services/managers-variable.ts';
import { withOptions } from '../../../../model/tasks/spec.ts';
import { hasRule } from '../../../../model/versions.ts';
import { fieldError, nestError, QuorateError } from '../../../../protocol/errors.ts';
import type { QueryOf } from '../../../../protocol/http.ts';
import type { QueueOptions } from '../../../../protocol/schemas/queues.ts';
import type { ScheduleBody } from '../../../../protocol/schemas/schedules.ts';
import type {
  ApplyResult,
  Manifest,
  ServiceDefinition,
} from '../../../../protocol/schemas/services.ts';
import type { Replica } from '../../../replica/replica.ts';
import {
  listVolumeChanges,
  planScheduleRemovals,
  planServiceRemovals,
} from '../../../services/application-changes.ts';
import { FileNames } from '../../../services/application-names.ts';
import { planFit, releaseLoad } from '../../../services/capacity-forecast.ts';
import { type ParsedService, parseService } from '../../../services/definition.ts';
import { checkDependencies, createServiceFinder } from '../../../services/dependencies.ts';
import {
  type Change,
  chooseAction,
  diff,
  diffServices,
  keyFiles,
  SERVICE_SHAPE,
} from '../../../services/diff.ts';
import { FileSecrets } from '../../../services/file-secrets.ts';
import { withHostWarnings } from '../../../services/host-names.ts';
import {
  describeMemoryLimit,
  describePorts,
  describeTag,
  withPauseNotes,
} from '../../../services/notes.ts';
import { planRegistries } from '../../../services/registries.ts';
import { checkNewServiceId, checkSideEffects } from '../../../services/rights.ts';
import { withRouteWarnings } from '../../../services/routes.ts';
import type { FoundService, ServiceFinder } from '../../../services/run-config.ts';
import { diffNewSchedule, diffSchedules } from '../../../services/schedule-diff.ts';
import { withSingleNode, withSingleNodeDefaults } from '../../../services/single-node.ts';
import { createWriterCheck } from '../../../services/volume-writers.ts';
import { measureJson } from '../../../shared/json-size.ts';
import { ExpansionBudget } from '../../../shared/page-size.ts';
import { type Caller, outOfScope, requireRole } from '../../../shared/roles.ts';
import { diffPins } from '../../../summaries/secret-notes.ts';
import { createMountCheck } from '../../../tasks/mount-writers.ts';
import { parseOptions } from '../../../tasks/options.ts';
import { planVolumePolicies } from '../backups/volume-policies.ts';
import type { HandlersOptions } from '../options.ts';
import { requireSuccess, withCaller } from '../propose.ts';
import { requireLeadership } from '../read-consistency.ts';
import { toError } from '../rejections.ts';
import { findRecordedCall } from '../repeated-calls.ts';
import { locateInSchedule, parseSchedule, toUpsertCommand } from '../schedules/spec.ts';
import { describeKept, listUpdateNotes, takesOverSettings } from './kept-settings.ts';

/** The size of a manifest is limited, because the whole file goes into one log entry. */
const MAX_MANIFEST_BYTES = 4 << 20;
const MAX_RECORDED_FIELDS = 8;

/** A queue, service or schedule: the change that the user sees, and the command that makes it. */
interface Item {
  readonly change: Change;
  readonly command: ManifestPart;
  /** The tasks that this item defines. Their volumes are given by id. */
  readonly tasks?: readonly Pick<ServiceDefinition, 'volumes'>[];
}

/** An item with its name in the file. An item that is no longer in the file is named by its id. */
type NamedItem = Item & { readonly name: string };

/** Compares a manifest with the cluster's state, and stores the whole file with one command. */
export async function applyManifest(
  options: HandlersOptions,
  manifest: Manifest,
  query: QueryOf<'apply'>,
  caller: Caller | null,
  call?: Call,
): Promise<ApplyResult> {
  const { replica } = options;
  await replica.read();
  const earlierTry = findRecordedCall(replica, call);
  if (earlierTry !== undefined) return toRepeatedResult(earlierTry);

  // 1. Plan. What has left the file but is kept needs no command, and is only shown.
  const names = createNames(replica.state, manifest, query, caller);
  const { application } = names;
  const secrets = new FileSecrets(replica.state, manifest);
  const registries = planRegistries(replica.state, manifest, query.prune === 'true', caller);
  const shownItems = await planItems(options, manifest, query, names, secrets, caller);
  const items = shownItems.filter(({ change }) => change.action !== 'keep');
  const commands = items.map((item) => item.command);
  const policies = planVolumePolicies(replica.state, manifest, commands, names, caller);

  // 2. Check.
  const command: CommandOf<'applyManifest'> = {
    type: 'applyManifest',
    application,
    parts: commands.map((part) => withCaller(part, caller)),
    adopts: [...names.adopts],
    ...(manifest.singleNode && { singleNode: true }),
    replace: query.replace === 'true',
    ...(policies.updates.length > 0 && { backups: policies.updates }),
    ...(secrets.ids.length > 0 && { secrets: secrets.ids }),
    ...(registries.updates.length > 0 && { registries: registries.updates }),
    ...(application !== '' && { changedFields: listChangedFields(items) }),
    ...(caller?.queues && { scope: caller.queues }),
  };

  const locate = (position: number, rejection: Rejection) =>
    locateRejection(replica, manifest, items[position] as NamedItem, rejection, caller);
  const reader = { state: replica.state, lookup: replica.finished };
  const check = createPartCheck(reader, command, checkPermission);
  for (const [position, part] of command.parts.entries()) {
    await replica.work.resume('request');
    requireLeadership(replica);
    const rejection = check(part);
    if (rejection !== null) throw locate(position, rejection);
  }

  checkSideEffects(replica.state, command, query.adopt === 'true', caller);
  checkWriters(replica.state, items, caller);
  const bytes = requireManifestSize(command);

  // 3. Describe.
  const itemChanges = listChanges(replica, manifest, command, shownItems, caller);
  const changes = policies.describe([...registries.changes, ...itemChanges]);
  if (query.dryRun === 'true') return { changes, revision: replica.state.revision };

  // 4. Store.
  if (!mustStore(replica.state, command, changes)) return toResult(replica.state, changes);
  const summary = changes.map(({ kind, id, action }) => ({ kind, id, action }));
  const proposal = { ...command, ...(call && { call: { ...call, changes: summary } }) };
  const [outcome] = await replica.propose([proposal], bytes);
  if (outcome?.code === 'manifestRejected') throw locate(outcome.position, outcome.rejection);
  const { revision } = requireSuccess(outcome, { replica, command, caller });
  resendDependencies(replica, changes);

  const deployment = findDeployment(replica.state, command, revision);
  return {
    ...toResult(replica.state, changes),
    ...(deployment && { deployment: deployment.number }),
  };
}

/** The history of deployments has only the names of fields, because a value can be large. */
function listChangedFields(items: readonly Item[]): Record<string, string[]> {
  const updates = items.map(({ change }) => change).filter(({ action }) => action === 'update');
  return Object.fromEntries(
    updates.map(({ kind, id, fields }) => [
      `${kind} ${id}`,
      fields.slice(0, MAX_RECORDED_FIELDS).map(({ field }) => field),
    ]),
  );
}

/** Returns the size of the command in bytes, or throws if the command is too large. */
function requireManifestSize(command: CommandOf<'applyManifest'>): number {
  const bytes = measureJson(command, Number.POSITIVE_INFINITY);
  if (bytes <= MAX_MANIFEST_BYTES) return bytes;
  throw new QuorateError(
    'bodyTooLarge',
    `body: its definitions have about ${bytes} bytes, and at most ${MAX_MANIFEST_BYTES} are allowed: split it`,
  );
}

/** The changes of the items and their volumes, with the warnings that depend on the whole file. */
function listChanges(
  replica: Replica,
  manifest: Manifest,
  command: CommandOf<'applyManifest'>,
  items: readonly Item[],
  caller: Caller | null,
): Change[] {
  const { state } = replica;
  const { application, parts } = command;

  let changes = items.map(({ change }) => change);
  changes = withRouteWarnings(replica, parts, scopeOf(caller), changes);
  changes = withHostWarnings(state, manifest, changes);
  changes = withPauseNotes(state, command, changes);
  // This step also throws if the file's `singleNode` cannot be honoured.
  changes = withSingleNode(state, command, changes);

  const written = listWrittenVolumes(items);
  return [...changes, ...listVolumeChanges(state, application, parts, written, scopeOf(caller))];
}

function mustStore(
  state: ClusterState,
  { application, parts }: CommandOf<'applyManifest'>,
  changes: readonly Change[],
): boolean {
  // The file may differ from the schedules and removals that a deployment has yet to carry out.
  if (findPlan(state, application) !== null) return true;
  if (changes.some(takesOverSettings)) return true;

  // A version whose rollout is on hold waits for the dependencies in the file that last applied the
  // version. So the file must be stored even if nothing else has changed.
  const hasHeldVersion = parts.some((part) => {
    if (part.type !== 'upsertService') return false;
    const service = state.services.byId.get(part.settings.id);
    // A hold has no `taskId` until the version's `beforeRollout` task has been submitted.
    return service !== undefined && getVersion(service).hold?.taskId === null;
  });
  return hasHeldVersion || changes.some(({ action }) => action !== 'none' && action !== 'keep');
}

const toResult = (state: ClusterState, changes: readonly Change[]): ApplyResult => ({
  changes: changes.map((change) => withVersion(state, change)),
  revision: state.revision,
});

/** The response to a repeated call says what the call's first try has done. */
const toRepeatedResult = ({ changes = [], deployment, revision }: RecordedCall): ApplyResult => ({
  changes: changes.map((change) => ({ ...change, fields: [] })),
  ...(deployment !== undefined && { deployment }),
  revision,
});

/**
 * Sends the new `dependsOn` lists to the workers. Such a change replaces no instance, but a worker
 * needs the lists in order to stop its instances in the right order.
 */
function resendDependencies({ state, leadership }: Replica, changes: readonly Change[]): void {
  const hasNewDependencies = ({ kind, fields }: Change): boolean =>
    kind === 'service' && fields.some(({ field }) => field.startsWith('dependsOn'));
  const instances = changes.filter(hasNewDependencies).flatMap(({ id }) => observeAll(state, id));
  const nodeIds = instances.flatMap(({ nodeId }) => nodeId ?? []);

  for (const nodeId of new Set(nodeIds)) {
    // Restarting the node's stream of assignments makes it send all assignments again.
    const watch = leadership?.watches.get(nodeId);
    watch?.restart();
    watch?.flush();
  }
}

function createNames(
  state: ClusterState,
  { name = '' }: Manifest,
  query: QueryOf<'apply'>,
  caller: Caller | null,
): FileNames {
  for (const flag of ['prune', 'adopt'] as const) {
    if (name === '' && query[flag] === 'true')
      throw fieldError(['name'], `only an application can ${flag}: give the file a name`);
  }

  const denial = name === '' ? null : checkApplication(state, scopeOf(caller), name);
  if (denial !== null) throw nestError(['name'], outOfScope(caller as Caller, denial.subject));

  // Leaving `adopt` out differs from false: a name that clashes is then refused
  // (services/application-names.ts).
  const adopt = query.adopt === undefined ? undefined : query.adopt === 'true';
  return new FileNames(state, name, scopeOf(caller), adopt);
}

/**
 * Returns an item for each part of the file, in order, followed by an item for each service and
 * schedule that the file no longer defines.
 */
async function planItems(
  options: HandlersOptions,
  manifest: Manifest,
  query: QueryOf<'apply'>,
  names: FileNames,
  secrets: FileSecrets,
  caller: Caller | null,
): Promise<NamedItem[]> {
  const { replica } = options;
  const { application } = names;
  const prunes = query.prune === 'true';

  const queues = await planSection(replica, 'queue', manifest.queues, (id, settings) =>
    planQueue(replica, id, settings, caller),
  );

  const { index, removals } = indexServices(replica.state, manifest, names, prunes);
  if (index.pruned.size > 0) requireRole(caller, 'execute');
  const find = createServiceFinder(replica.state, index, caller);
  const loads = new Map<NodeEntry, NodeLoad>();
  for (const id of index.pruned) releaseLoad(replica.state, id, loads);

  const services = await planSection(replica, 'service', manifest.services, (name, given) => {
    const id = index.ids.get(name) as string;
    const origin = { path: query.source ?? null };
    const context = { loads, find, application, origin, secrets };
    const definition = manifest.singleNode ? withSingleNodeDefaults(given) : given;
    const item = planService(options, id, names.withVolumeIds(definition), caller, context);

    const knownNames = [...index.ids.keys(), ...replica.state.services.byId.keys()];
    checkDependencies(find(name) as FoundService, find, knownNames);
    return item;
  });

  const budget = new ExpansionBudget();
  const schedules = await planSection(
    replica,
    'schedule',
    manifest.schedules,
    async (name, given) => {
      const body = names.toScheduleBody(name, given);
      const item = await planSchedule(options, body, { application, secrets }, caller, budget);
      return { ...item, tasks: body.workflow?.tasks ?? [body.task ?? {}] };
    },
  );

  const scheduleIds = new Set(schedules.map(({ change }) => change.id));
  const unscheduled = planScheduleRemovals(replica.state, application, scheduleIds, caller);
  const leftovers = [...removals, ...unscheduled].map((command): NamedItem => {
    const { id, type } = command;
    const kind = type === 'removeService' ? 'service' : 'schedule';
    const action = prunes ? 'remove' : 'keep';
    return { name: id, command, change: { kind, id, action, fields: [] } };
  });
  return [...queues, ...services, ...schedules, ...leftovers];
}

/** Returns an item for each entry in one section of the file. Other work runs between entries. */
async function planSection<Value>(
  replica: Replica,
  kind: Change['kind'],
  section: Readonly<Record<string, Value>> | undefined,
  toItem: (name: string, value: Value) => Item | Promise<Item>,
): Promise<NamedItem[]> {
  const items = new Map<string, NamedItem>();
  for (const [name, value] of Object.entries(section ?? {})) {
    await replica.work.resume('request');
    requireLeadership(replica);

    try {
      const item = await toItem(name, value);
      const { id } = item.change;
      if (items.has(id)) throw fieldError([], `the file has ${kind} ${id} twice: rename one`);
      items.set(id, { ...item, name });
    } catch (error) {
      throw inSection(kind, name, error);
    }
  }
  return [...items.values()];
}

/** Gives the file's services their ids, and finds the services that have left the file. */
function indexServices(state: ClusterState, manifest: Manifest, names: FileNames, prunes: boolean) {
  const definitions = Object.entries(manifest.services ?? {});
  const ids = new Map(definitions.map(([name]) => [name, names.toId('service', name)]));
  const byId = new Map(definitions.map(([name, value]) => [ids.get(name) as string, value]));

  const removals = planServiceRemovals(state, names.application, new Set(byId.keys()));
  const pruned = new Set(prunes ? removals.map(({ id }) => id) : []);
  return { index: { application: manifest.name, ids, byId, pruned }, removals };
}

/** Returns the volumes that the new and changed items write to. */
function listWrittenVolumes(items: readonly Item[]): Set<string> {
  const tasks = items.flatMap(({ change, tasks = [] }) => (change.action === 'none' ? [] : tasks));
  const uses = tasks.flatMap(({ volumes = [] }) => volumes);
  return new Set(uses.flatMap(({ name, readOnly }) => (readOnly ? [] : name)));
}

/** Prefixes the path of an item's error with the item's place in the file, as in `services.web`. */
const inSection = (kind: Change['kind'], name: string, error: unknown): unknown =>
  error instanceof QuorateError
    ? fieldError([`${kind}s`, name, ...(error.path ?? [])], error.reason, 'body', error.code)
    : error;

/** Turns the state machine's rejection of a part into an error that points to the part's field. */
function locateRejection(
  replica: Replica,
  { schedules }: Manifest,
  { name, command, change: { kind, id } }: NamedItem,
  rejection: Rejection,
  caller: Caller | null,
): unknown {
  let error = toError(rejection, { replica, command, caller });
  // A kept setting can be the cause, although the user cannot see that setting in the file.
  const mayBeCausedByKept = command.type === 'upsertQueue' && error.code === 'invalidRequest';
  const kept = mayBeCausedByKept ? describeKept(replica.state, command) : null;
  if (kept !== null) error = fieldError(error.path ?? [], `${error.reason}. Note that ${kept}`);

  const located =
    kind === 'schedule'
      ? locateInSchedule({ ...schedules?.[name], id }, error)
      : nestError(findField(replica.state, id, error), error);
  return inSection(kind, name, located);
}

/**
 * Returns the field that has caused the rejection of a queue or service. The path is empty if no
 * single field is at fault, as when a limit has been reached.
 */
function findField({ services }: ClusterState, id: string, { code }: QuorateError): string[] {
  if (code === 'orderConflict') return ['ordered'];
  return code === 'serviceConflict' && services.byId.has(id) ? ['queue'] : [];
}

/** Rejects a service or schedule that would be a second writer of a volume or mount. */
function checkWriters(state: ClusterState, items: readonly NamedItem[], caller: Caller | null) {
  const parts = items.map(({ command }) => command);
  const checks = { volumes: createWriterCheck, mounts: createMountCheck };
  for (const [field, createCheck] of Object.entries(checks)) {
    const check = createCheck(state, parts, scopeOf(caller));
    // In reverse, so that the error points to the later of two conflicting items.
    for (const { name, command, change } of items.toReversed()) {
      const reason = check(command);
      if (reason === null) continue;
      const path = change.kind === 'service' ? ['services', name, field] : ['schedules', name];
      throw fieldError(path, reason, 'body', 'volumeConflict');
    }
  }
}

function planQueue(
  replica: Replica,
  name: string,
  options: QueueOptions,
  caller: Caller | null,
): Item {
  requireRole(caller, 'operate');

  const { state } = replica;
  const settings = parseOptions(replica, QUEUE_CHANGES, options);
  const command: CommandOf<'upsertQueue'> = {
    type: 'upsertQueue',
    name,
    settings,
    merge: false,
    ...(hasRule(state, 'keptQueueUpdates') && { keepsUpdates: true }),
  };

  const before = getQueueSettings(state.queues, name);
  const fields = diff(before, resolveSettings(state, command), QUEUE_PATCH);
  const isChanged = fields.length > 0;
  // Every queue exists implicitly, so a queue counts as new if it has had only default settings.
  const isNew = isChanged && isSame(before, QUEUE_SETTINGS);
  const action = chooseAction(isNew, isChanged);
  const notes = listUpdateNotes(state, command);
  return {
    change: { kind: 'queue', id: name, action, fields, ...(notes.length > 0 && { notes }) },
    command,
  };
}

async function planSchedule(
  options: HandlersOptions,
  body: ScheduleBody,
  { application, secrets }: Pick<FileContext, 'application' | 'secrets'>,
  caller: Caller | null,
  budget: ExpansionBudget,
): Promise<Item> {
  const { replica } = options;
  const { schedule: parsed } = await parseSchedule(options, body, caller);
  secrets.check(body);
  const schedule = {
    ...parsed,
    task: withOptions(secrets.bindSchedule(parsed.task), { application }),
  };

  if (listSecretIds(schedule.task.options).length > 0) requireRole(caller, 'execute');

  const command = toUpsertCommand(replica, schedule);
  const existing = replica.state.schedules.get(schedule.id);
  const isNew = existing === undefined;
  const fields = isNew
    ? diffNewSchedule(body, budget)
    : diffSchedules(replica, existing, schedule, budget);
  const action = chooseAction(isNew, fields.length > 0);
  return { change: { kind: 'schedule', id: body.id, action, fields }, command };
}

/** What a service needs to know about the rest of its file. */
interface FileContext {
  /**
   * The load of each node once the services before this service have been placed
   * (capacity-forecast.ts).
   */
  readonly loads: Map<NodeEntry, NodeLoad>;
  readonly find: ServiceFinder;
  readonly application: string;
  readonly origin: FileOrigin;
  readonly secrets: FileSecrets;
}

type BoundService = ParsedService & Pick<ServiceVersion, 'managers'>;

function planService(
  { replica }: HandlersOptions,
  id: string,
  definition: ServiceDefinition,
  caller: Caller | null,
  { loads, find, application, origin, secrets }: FileContext,
): Item {
  requireRole(caller, 'execute');

  const { state } = replica;
  secrets.check(definition);
  const { settings, template } = parseService(replica, id, definition, caller, find, application);
  // Replace the names of secrets with their ids, and fill in the managers' addresses.
  const managers = formatManagers(replica.members.managers);
  const parsed: BoundService = {
    settings,
    ...bindManagers(secrets.bindService(template), managers),
  };

  checkNewServiceId(state, id, caller);
  const tokenId = caller?.token ?? '';
  const command = { type: 'upsertService', ...parsed, tokenId, origin } as const;

  const existing = state.services.byId.get(id);
  const current = existing && getVersion(existing);
  const replacesInstances = current !== undefined && !isUpToDate(state, current, parsed.template);

  const notes = describePorts(replica, parsed);
  const warnings = describeMemoryLimit(replica, parsed);
  if (existing) warnings.push(...listImageVolumeWarnings(existing, parsed.template));

  const isNew = existing === undefined || existing.isRemoving;
  if (!isNew && !replacesInstances) notes.push(...describeTag(existing));
  const fields = isNew
    ? diffNewService(state, definition, parsed)
    : diffStoredService(state, existing, parsed, replacesInstances);

  return {
    change: {
      kind: 'service',
      id,
      action: chooseAction(isNew, replacesInstances || fields.length > 0),
      fields,
      replacesInstances,
      ...(warnings.length > 0 && { warnings }),
      ...(notes.length > 0 && { notes }),
      fit: planFit(state, parsed, replacesInstances, loads),
    },
    command,
    tasks: [definition],
  };
}

/** The fields of a new service, and its pins: the version of each secret that it will use. */
const diffNewService = (
  state: ClusterState,
  definition: ServiceDefinition,
  { template }: ParsedService,
): Change['fields'] => [
  ...diff(null, keyFiles(definition), SERVICE_SHAPE),
  ...diffPins({}, pinSecrets(state, template).secrets),
];

function diffStoredService(
  state: ClusterState,
  service: Service,
  parsed: BoundService,
  replacesInstances: boolean,
): Change['fields'] {
  const current = getVersion(service);
  const rolloutChange = replacesInstances ? {} : describeRolloutChange(service);
  const fields = [
    ...diff({ application: service.application }, { application: parsed.settings.application }),
    ...diffServices(current, parsed, rolloutChange),
    ...diffPins(current.secrets, pinSecrets(state, parsed.template).secrets),
  ];

  // A change in where the managers' addresses are filled in replaces no instance. It must still be
  // listed, because a file without any listed change is not stored.
  if (!replacesInstances && !isSame(current.managers?.paths, parsed.managers?.paths))
    fields.push({
      field: MANAGERS_VARIABLE,
      before: describeManagersUse(current),
      after: describeManagersUse(parsed),
    });
  return fields;
}

/**
 * Applying the current version again accepts a rollback, or retries a failed rollout. Returns the
 * state of the rollout before and after, or nothing if that state stays the same.
 */
function describeRolloutChange({ rollout: { state } }: Service) {
  if (state === 'rolledBack') return { before: { rollout: state }, after: { rollout: 'complete' } };
  if (state === 'failed') return { before: { rollout: state }, after: { rollout: 'progressing' } };
  return {};
}

const describeManagersUse = ({ managers }: Pick<ServiceVersion, 'managers'>): string =>
  managers === undefined ? 'written out' : 'filled in at each start';
