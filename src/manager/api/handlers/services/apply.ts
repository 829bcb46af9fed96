import { createPartCheck } from '../../../../cluster/commands/manifest.js';
import { resolveSettings } from '../../../../cluster/commands/queues.js';
import { checkPermission } from '../../../../cluster/commands/table.js';
import { checkApplication } from '../../../../cluster/queries/applications.js';
import { isUpToDate, pinSecrets } from '../../../../cluster/queries/secrets.js';
import {
  findEligibleNodes,
  getInstanceLoad,
  isSame,
  observeAll,
} from '../../../../cluster/queries/services.js';
import { scheduledTaskView } from '../../../../cluster/queries/views.js';
import { findVolumeObstacle } from '../../../../cluster/queries/volumes.js';
import type { NodeLoad } from '../../../../cluster/state/entries.js';
import { addUsage, canPlace } from '../../../../cluster/state/fit.js';
import { getQueueSettings } from '../../../../cluster/state/queues/queue-table.js';
import type { ClusterState, NodeEntry } from '../../../../cluster/state/state.js';
import type { FileOrigin } from '../../../../model/application.js';
import {
  bindManagers,
  formatManagers,
  MANAGERS_VARIABLE,
} from '../../../../model/cluster-managers.js';
import type { CommandOf, ManifestPart, Rejection } from '../../../../model/command.js';
import { listImageVolumeWarnings } from '../../../../model/image-volumes.js';
import type { FullSpec } from '../../../../model/model.js';
import { QUEUE_PATCH } from '../../../../model/options/queue.js';
import type { PayloadHeader } from '../../../../model/payload.js';
import { allows } from '../../../../model/permissions.js';
import { QUEUE_SETTINGS } from '../../../../model/queue.js';
import type { ScheduleSpec } from '../../../../model/schedule.js';
import { listSecretIds } from '../../../../model/secret.js';
import {
  findSingleWriterMount,
  getVersion,
  type ServiceVersion,
  toInstanceSpec,
} from '../../../../model/service.js';
import { withOptions } from '../../../../model/spec.js';
import { hasRule } from '../../../../model/versions.js';
import { volumesOf } from '../../../../model/volume.js';
import { dependencyId, fromTemplate, withId, workflowOf } from '../../../../model/workflow.js';
import { fieldError, nestError, QuorateError } from '../../../../protocol/errors.js';
import type { QueryOf } from '../../../../protocol/http.js';
import type { QueueOptions } from '../../../../protocol/schemas/queues.js';
import type { ScheduleBody } from '../../../../protocol/schemas/schedules.js';
import type {
  ApplyResult,
  Manifest,
  ServiceDefinition,
} from '../../../../protocol/schemas/services.js';
import type { TaskRequest } from '../../../../protocol/schemas/tasks.js';
import { describeMisfit, describeNodeShortage } from '../../../../scheduler/services/obstacles.js';
import { fitInstances } from '../../../../scheduler/services/spread.js';
import { decodeToJson, findHolders, isBytes } from '../../../../shared/payload.js';
import type { Replica } from '../../../replica/replica.js';
import { measureJson } from '../../../shared/json-size.js';
import { ExpansionBudget } from '../../../shared/page-size.js';
import { diffPins } from '../../../summaries/secret-notes.js';
import { type Caller, outOfScope, permissionDenied } from '../../access/roles.js';
import type { HandlersOptions } from '../options.js';
import { requireSuccess, withCaller } from '../outcomes.js';
import { toPatch } from '../queues.js';
import { requireLeadership } from '../reads.js';
import { toError } from '../rejections.js';
import { locateInSchedule, parseSchedule, toUpsertCommand } from '../schedules.js';
import { type ParsedService, parseService } from './definition.js';
import { checkDependencies, createServiceFinder } from './dependencies.js';
import { diff, diffServices, keyFiles, SCHEDULE_SHAPE, SERVICE_SHAPE } from './diff.js';
import { FileSecrets } from './file-secrets.js';
import { withHostWarnings } from './host-names.js';
import { listVolumeChanges, planScheduleRemovals, planServiceRemovals } from './membership.js';
import { createMountCheck } from './mount-writers.js';
import { FileNames } from './names.js';
import { describeMemoryLimit, describePorts, describeTag } from './notes.js';
import { planRegistries } from './registries.js';
import { checkNewServiceId, checkSideEffects } from './rights.js';
import { withRouteWarnings } from './routes.js';
import type { FoundService, ServiceFinder } from './run-config.js';
import { withSingleNode, withSingleNodeDefaults } from './single-node.js';
import { VolumePolicies } from '../backups/volume-policies.js';
import { createWriterCheck } from './writers.js';

type Change = ApplyResult['changes'][number];

/** The size of a manifest is limited, because the whole file goes into one log entry. */
const MAX_MANIFEST_BYTES = 4 << 20;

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
): Promise<ApplyResult> {
  const { replica } = options;
  await replica.read();

  const names = createNames(replica.state, manifest, query, caller);
  const { application } = names;
  const secrets = new FileSecrets(replica.state, manifest);
  const registries = planRegistries(replica.state, manifest, query.prune === 'true', caller);
  const all = await planItems(options, manifest, query, names, secrets, caller);
  const items = all.filter(({ change }) => change.action !== 'keep');
  const policies = new VolumePolicies(
    replica.state,
    manifest,
    items.map((item) => item.command),
    names,
    caller,
  );

  const command: CommandOf<'applyManifest'> = {
    type: 'applyManifest',
    application,
    parts: items.map((item) => withCaller(item.command, caller)),
    adopts: [...names.adopts],
    ...(manifest.singleNode && { singleNode: true }),
    replace: query.replace === 'true',
    ...(policies.updates.length > 0 && { backups: policies.updates }),
    ...(secrets.ids.length > 0 && { secrets: secrets.ids }),
    ...(registries.updates.length > 0 && { registries: registries.updates }),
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
  const bytes = measureJson(command, Number.POSITIVE_INFINITY);
  if (bytes > MAX_MANIFEST_BYTES)
    throw new QuorateError(
      'bodyTooLarge',
      `body: its definitions have about ${bytes} bytes, and at most ${MAX_MANIFEST_BYTES} are allowed: split it`,
    );

  const written = listWrittenVolumes(items);
  const changes = policies.describe([
    ...registries.changes,
    ...withSingleNode(
      replica.state,
      command,
      withHostWarnings(
        replica.state,
        manifest,
        withRouteWarnings(
          replica,
          command.parts,
          caller?.queues,
          all.map(({ change }) => change),
        ),
      ),
    ),
    ...listVolumeChanges(replica.state, application, command.parts, written, caller?.queues),
  ]);
  if (query.dryRun === 'true') return { changes, revision: replica.state.revision };

  // A held version waits for the dependencies in the file that last applied it. So the file must be
  // stored even if nothing else has changed.
  const hasHeld = command.parts.some((part) => {
    const { byId } = replica.state.services;
    const service = part.type === 'upsertService' && byId.get(part.settings.id);
    return service && getVersion(service).hold?.taskId === null;
  });
  if (hasHeld || changes.some(({ action }) => action !== 'none' && action !== 'keep')) {
    const [outcome] = await replica.propose([command], bytes);
    if (outcome?.code === 'manifestRejected') throw locate(outcome.position, outcome.rejection);
    requireSuccess(outcome, { replica, command, caller });
    sendDependencies(replica, changes);
  }

  const { services, revision } = replica.state;
  const withVersion = (change: Change): Change => {
    const service = change.fit && services.byId.get(change.id);
    return service ? { ...change, version: service.version } : change;
  };
  return { changes: changes.map(withVersion), revision };
}

/**
 * Sends the new `dependsOn` lists to the workers. Such a change replaces no instance, but a worker
 * needs the lists in order to stop its instances in the right order.
 */
function sendDependencies({ state, leadership }: Replica, changes: readonly Change[]): void {
  const nodeIds = changes
    .filter(
      ({ kind, fields }) =>
        kind === 'service' && fields.some(({ field }) => field.startsWith('dependsOn')),
    )
    .flatMap(({ id }) => observeAll(state, id).flatMap(({ nodeId }) => nodeId ?? []));

  for (const nodeId of new Set(nodeIds)) {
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
  for (const flag of ['prune', 'adopt'] as const)
    if (name === '' && query[flag] === 'true')
      throw fieldError(['name'], `only an application can ${flag}: give the file a name`);

  const denial = name === '' ? null : checkApplication(state, caller?.queues, name);
  if (denial !== null) throw nestError(['name'], outOfScope(caller as Caller, denial.subject));
  return new FileNames(state, name, caller?.queues, query.adopt && query.adopt === 'true');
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
  const items: NamedItem[] = [];

  /** Adds an item for each entry in one section of the file, and returns the ids of those items. */
  async function add<Value>(
    kind: Change['kind'],
    values: Readonly<Record<string, Value>> | undefined,
    toItem: (name: string, value: Value) => Item | Promise<Item>,
  ): Promise<Set<string>> {
    const ids = new Set<string>();
    for (const [name, value] of Object.entries(values ?? {})) {
      await replica.work.resume('request');
      requireLeadership(replica);
      try {
        const item = await toItem(name, value);
        const { id } = item.change;
        if (ids.has(id)) throw fieldError([], `the file has ${kind} ${id} twice: rename one`);
        ids.add(id);
        items.push({ ...item, name });
      } catch (error) {
        throw inSection(kind, name, error);
      }
    }
    return ids;
  }

  await add('queue', manifest.queues, (id, value) => planQueue(options, id, value, caller));

  const definitions = Object.entries(manifest.services ?? {});
  const ids = new Map(definitions.map(([name]) => [name, names.toId('service', name)]));
  const byId = new Map(definitions.map(([name, value]) => [ids.get(name) as string, value]));

  const prunes = query.prune === 'true';
  const removals = planServiceRemovals(replica.state, application, new Set(byId.keys()));
  const pruned = new Set(prunes ? removals.map(({ id }) => id) : []);
  if (pruned.size > 0 && caller !== null && !allows(caller.role, 'execute'))
    throw permissionDenied(caller, 'execute');

  const file = { application: manifest.name, ids, byId, pruned };
  const find = createServiceFinder(replica.state, file, caller);
  const loads = new Map<NodeEntry, NodeLoad>();
  for (const id of pruned) releaseLoad(replica.state, id, loads);
  await add('service', manifest.services, (name, value) => {
    const id = ids.get(name) as string;
    const origin = { path: query.source ?? null };
    const context = { loads, find, application, origin, secrets };
    const definition = names.withVolumeIds(
      manifest.singleNode ? withSingleNodeDefaults(value) : value,
    );
    const item = planService(options, id, definition, caller, context);
    const known = [...ids.keys(), ...replica.state.services.byId.keys()];
    checkDependencies(find(name) as FoundService, find, known);
    return item;
  });

  const budget = new ExpansionBudget();
  const scheduleIds = await add('schedule', manifest.schedules, async (name, value) => {
    const body = names.toScheduleBody(name, value);
    const item = await planSchedule(options, body, { application, secrets }, caller, budget);
    return { ...item, tasks: body.workflow?.tasks ?? [body.task ?? {}] };
  });

  const unscheduled = planScheduleRemovals(replica.state, application, scheduleIds, caller?.queues);
  for (const command of [...removals, ...unscheduled]) {
    const { id, type } = command;
    const kind = type === 'removeService' ? 'service' : 'schedule';
    const action = prunes ? 'remove' : 'keep';
    items.push({ name: id, command, change: { kind, id, action, fields: [] } });
  }
  return items;
}

/** Returns the volumes that the new and changed items write to. */
function listWrittenVolumes(items: readonly Item[]): Set<string> {
  const tasks = items.flatMap(({ change, tasks = [] }) => (change.action === 'none' ? [] : tasks));
  const uses = tasks.flatMap(({ volumes = [] }) => volumes);
  return new Set(uses.flatMap(({ name, readOnly }) => (readOnly ? [] : name)));
}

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
  const error = toError(rejection, { replica, command, caller });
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
    const check = createCheck(state, parts, caller?.queues);
    for (const { name, command, change } of items.toReversed()) {
      const reason = check(command);
      if (reason === null) continue;
      const path = change.kind === 'service' ? ['services', name, field] : ['schedules', name];
      throw fieldError(path, reason, 'body', 'volumeConflict');
    }
  }
}

function describe(kind: 'schedule' | 'queue', id: string, before: unknown, after: unknown): Change {
  const fields = diff(before, after, kind === 'queue' ? QUEUE_PATCH : SCHEDULE_SHAPE);
  const action = before === null ? 'create' : fields.length > 0 ? 'update' : 'none';
  return { kind, id, action, fields };
}

function planQueue(
  { replica }: HandlersOptions,
  name: string,
  options: QueueOptions,
  caller: Caller | null,
): Item {
  if (caller !== null && !allows(caller.role, 'operate')) throw permissionDenied(caller, 'operate');

  const { state } = replica;
  const settings = toPatch(replica, options);
  const command = { type: 'upsertQueue', name, settings, merge: false } as const;

  const before = getQueueSettings(state.queues, name);
  const change = describe('queue', name, before, resolveSettings(state, command));
  const isNew = change.action === 'update' && isSame(before, QUEUE_SETTINGS);
  return { change: isNew ? { ...change, action: 'create' } : change, command };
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

  if (listSecretIds(schedule.task.options).length > 0 && caller && !allows(caller.role, 'execute'))
    throw permissionDenied(caller, 'execute');

  const command = toUpsertCommand(replica, schedule);
  const existing = replica.state.schedules.get(schedule.id);
  if (existing === undefined) {
    const tasks = body.workflow?.tasks.map(
      ({ id, ...task }) => [id, toRequestFields(task)] as const,
    );
    const workflow = tasks && { ...body.workflow, tasks: Object.fromEntries(tasks) };
    const fields = { ...body, id: null, task: body.task && toRequestFields(body.task), workflow };
    replacePayloads([fields], budget);
    return { change: describe('schedule', body.id, null, fields), command };
  }

  const versions = [existing, schedule].map((each) => toScheduleFields(replica, each));
  replacePayloads(versions, budget);
  const [before, after] = versions;

  // The order of a workflow's tasks is shown only if nothing else differs.
  const getOrder = ({ task }: ScheduleSpec) => ({
    workflow: { order: workflowOf(task)?.members?.map(({ id }) => id.slice(1)) },
  });
  const change = isSame(before, after)
    ? describe('schedule', body.id, getOrder(existing), getOrder(schedule))
    : describe('schedule', body.id, before, after);
  return { change, command };
}

/** Copies a new task for the diff. An array's `payloads` become `inputs`, as a file calls them. */
function toRequestFields({ run, array, ...options }: Pick<TaskRequest, 'run' | 'array'>): object {
  const { payloads, ...range } = array ?? {};
  const inputs = payloads?.map((payload) => {
    if (typeof payload === 'object') return toHeader(payload);
    const holder = { payload, value: null };
    decodeToJson(holder);
    return holder.value;
  });
  return { ...options, run: { ...run }, array: inputs ? { ...range, inputs } : array };
}

const toHeader = ({ type, length, sha256 }: PayloadHeader) => ({ type, length, sha256 });

interface ScheduleFields {
  readonly [name: string]: unknown;
  readonly task?: object | undefined;
  readonly workflow?: { readonly run?: null; readonly tasks: Record<string, object> } | undefined;
}

/**
 * Prepares the old and the new version of a schedule for a diff. If a JSON payload differs between
 * the versions, it is decoded so that the diff can show its value, for as long as the budget lasts.
 * Every other payload is reduced to its header.
 */
function replacePayloads(versions: readonly ScheduleFields[], budget: ExpansionBudget): void {
  const tasks = versions.map(
    ({ task, workflow }) => new Map(workflow ? Object.entries(workflow.tasks) : [['', task]]),
  );
  for (const id of new Set(tasks.flatMap((byId) => [...byId.keys()]))) {
    const runs = findHolders(tasks.map((byId) => byId.get(id)));
    const showsValues = !budget.isSpent && !isSame(runs[0]?.payload, runs[1]?.payload);
    for (const run of runs) {
      if (typeof run.payload === 'string' || (showsValues && !isBytes(run.payload)))
        budget.decode(run);
      if (typeof run.payload === 'object') Object.assign(run, { payload: toHeader(run.payload) });
    }
  }
}

/** Converts a stored schedule to the field names that a file uses. */
function toScheduleFields(replica: Replica, schedule: ScheduleSpec): ScheduleFields {
  const { trigger, overlap, catchUp, startWithin, task } = schedule;
  const toFields = (spec: FullSpec) => {
    const {
      submittedBy: _,
      tokenId: _token,
      ...view
    } = scheduledTaskView(spec, replica.readPayload);
    const {
      digest: _digest,
      uses: _uses,
      template: _template,
      members: _members,
      inputs: stored,
      ...contents
    } = workflowOf(spec) ?? {};
    const dependsOn = spec.own.links?.dependsOn.map((each) =>
      withId(each, dependencyId(each).replace(/^:/, '')),
    );
    const inputs = stored?.map((input) => (typeof input === 'string' ? input : toHeader(input)));
    return { ...view, ...contents, inputs, dependsOn: dependsOn?.length ? dependsOn : null };
  };

  // `overlap` is implemented with a unique key. Hide that key, because the user did not set it.
  const own = { ...toFields(task), ...(overlap !== 'allow' && { unique: null }) };
  const members = workflowOf(task)?.members;
  const tasks = members?.map((each) => [each.id.slice(1), toFields(fromTemplate(each))] as const);
  return {
    ...(trigger.type === 'cron' && { cron: trigger.pattern, timeZone: trigger.timeZone }),
    ...(trigger.type === 'every' && { every: trigger.everyMs }),
    ...(trigger.type === 'once' && { at: new Date(trigger.at).toISOString() }),
    application: task.options.application || null,
    overlap,
    catchUp,
    startWithin: startWithin || null,
    ...(tasks
      ? { workflow: { ...own, run: null, tasks: Object.fromEntries(tasks) } }
      : { task: own }),
  };
}

/** What a service needs to know about the rest of its file. */
interface FileContext {
  readonly loads: Map<NodeEntry, NodeLoad>;
  readonly find: ServiceFinder;
  readonly application: string;
  readonly origin: FileOrigin;
  readonly secrets: FileSecrets;
}

function planService(
  { replica }: HandlersOptions,
  id: string,
  definition: ServiceDefinition,
  caller: Caller | null,
  { loads, find, application, origin, secrets }: FileContext,
): Item {
  if (caller !== null && !allows(caller.role, 'execute')) throw permissionDenied(caller, 'execute');

  const { state } = replica;
  secrets.check(definition);
  const { settings, template } = parseService(replica, id, definition, caller, find, application);
  const bound = { template: secrets.bindService(template) };
  const addresses = formatManagers(replica.members.managers);
  const parsed: ParsedService & Pick<ServiceVersion, 'managers'> = {
    settings,
    ...(hasRule(state, 'managersFilledAtStart') ? bindManagers(bound.template, addresses) : bound),
  };

  checkNewServiceId(state, id, caller);
  const tokenId = caller?.token ?? '';
  const command = { type: 'upsertService', ...parsed, tokenId, origin } as const;

  const existing = state.services.byId.get(id);
  const current = existing && getVersion(existing);
  const replacesInstances = current !== undefined && !isUpToDate(state, current, parsed.template);
  const acceptsRollback = !replacesInstances && existing?.rollout.state === 'rolledBack';
  const isRetry = !replacesInstances && existing?.rollout.state === 'failed';
  const rollout = acceptsRollback ? 'complete' : isRetry && 'progressing';
  const rollouts = rollout ? [{ rollout: existing?.rollout.state }, { rollout }] : [];

  const { notes, warnings } = describePorts(replica, parsed);
  warnings.push(...describeMemoryLimit(replica, parsed));
  if (existing) warnings.push(...listImageVolumeWarnings(existing, parsed.template));

  const isNew = current === undefined || existing?.isRemoving;
  if (existing && !isNew && !replacesInstances) notes.push(...describeTag(existing));
  const fields = isNew
    ? diff(null, keyFiles(definition), SERVICE_SHAPE)
    : [
        ...diff(
          { application: existing?.application },
          { application: parsed.settings.application },
        ),
        ...diffServices([current, parsed], ...rollouts),
      ];
  fields.push(
    ...diffPins(isNew ? {} : current.secrets, pinSecrets(state, parsed.template).secrets),
  );
  // A change in where the managers' addresses are filled in replaces no instance. It must still be
  // listed, because a file without any listed change is not stored.
  if (!isNew && !replacesInstances && !isSame(current.managers?.paths, parsed.managers?.paths))
    fields.push({
      field: MANAGERS_VARIABLE,
      before: describeManagersUse(current),
      after: describeManagersUse(parsed),
    });

  return {
    change: {
      kind: 'service',
      id,
      action: isNew ? 'create' : replacesInstances || fields.length > 0 ? 'update' : 'none',
      fields,
      replacesInstances,
      ...(warnings.length > 0 && { warnings }),
      ...(notes.length > 0 && { notes }),
      fit: checkFit(state, parsed, replacesInstances, loads),
    },
    command,
    tasks: [definition],
  };
}

const describeManagersUse = ({ managers }: Pick<ServiceVersion, 'managers'>): string =>
  managers === undefined ? 'written out' : 'filled in at each start';

/**
 * Checks whether the service's instances would fit on the nodes. `loads` includes the services that
 * come before this service in the file.
 */
function checkFit(
  state: ClusterState,
  { settings, template }: ParsedService,
  replacesInstances: boolean,
  loads: Map<NodeEntry, NodeLoad>,
): NonNullable<Change['fit']> {
  const { id, replicas, update } = settings;
  // A volume that will be created on first use does not restrict the choice of nodes yet.
  const volumes = volumesOf(template.task).filter(
    ({ name }) =>
      state.volumes.byName.get(name)?.state === 'created' || !state.settings.autoCreateVolumes,
  );
  const obstacle = replicas === 0 ? null : findVolumeObstacle(state, volumes);
  if (obstacle !== null) return { fits: false, detail: obstacle };

  const spec = withOptions(toInstanceSpec(settings, { template, tokenId: '' }), {
    volumes,
    application: '',
  });
  const needsStore = volumesOf(template.task).length > 0;
  const mount = findSingleWriterMount(spec);
  const dataNodeIds = (mount && state.services.byId.get(id)?.dataNodeIds) ?? [];
  const isBound = replicas !== null && dataNodeIds.length >= replicas;
  const isAllowed = (node: NodeEntry): boolean => !isBound || dataNodeIds.includes(node.id);
  const nodes = findEligibleNodes(state, spec).filter(isAllowed);

  if (needsStore && nodes.length > 0 && nodes.every((node) => node.volumes === null))
    return { fits: false, detail: 'no matching node keeps volumes: see quorate worker --volumes' };
  const desired = replicas ?? nodes.length;
  if (nodes.length === 0 && replicas !== 0)
    return {
      fits: false,
      detail: `no ready node${isBound ? ' with its data' : ''} can run it: ${describeMisfit([...state.nodes.values()].filter(isAllowed), spec, settings.queue)}`,
    };

  const getLoad = (node: NodeEntry): NodeLoad => loads.get(node) ?? getInstanceLoad(node);
  const hasRoom = (node: NodeEntry): boolean => canPlace(node, spec, getLoad(node));
  const canSurge = replicas === null ? nodes.every(hasRoom) : nodes.some(hasRoom);

  const instances = state.services.instancesOf(id);
  releaseLoad(state, id, loads);
  if (mount !== undefined && nodes.length < desired)
    return { fits: false, detail: describeNodeShortage(mount) };
  const perNode = replicas === null || mount !== undefined ? 1 : desired;
  const count = fitInstances(nodes, spec, loads, desired, perNode);
  if (count < desired)
    return {
      fits: false,
      detail: `only ${count} of ${desired} instances fit on the matching nodes: add a node, or ask for less`,
    };

  if (
    replacesInstances &&
    update.maxUnavailable === 0 &&
    instances.size <= desired &&
    instances.size > 0 &&
    !canSurge
  )
    return {
      fits: false,
      detail:
        'there is no room for a new instance beside the old ones: add a node, or set update.maxSurge to 0',
    };
  return { fits: true, detail: `${desired} of ${desired} instances fit` };
}

/** Subtracts the resources of a service's current instances from `loads`. */
function releaseLoad(state: ClusterState, id: string, loads: Map<NodeEntry, NodeLoad>): void {
  const getLoad = (node: NodeEntry): NodeLoad => loads.get(node) ?? getInstanceLoad(node);
  for (const { id: instanceId } of state.services.instancesOf(id).values()) {
    const task = state.tasks.get(instanceId);
    const node =
      task?.status.nodeId && !task.status.revocation && state.nodes.get(task.status.nodeId);
    if (!node || task.options.serviceId !== id) continue;
    loads.set(node, getLoad(node));
    addUsage(getLoad(node), task, -1);
  }
}
