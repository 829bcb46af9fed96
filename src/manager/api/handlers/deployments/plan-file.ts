import { resolveSettings } from '../../../../cluster/commands/queues/settings.ts';
import { isSame } from '../../../../cluster/queries/services/services.ts';
import type { NodeLoad } from '../../../../cluster/state/entries.ts';
import { getQueueSettings } from '../../../../cluster/state/queues/table.ts';
import type { ClusterState, NodeEntry } from '../../../../cluster/state/state.ts';
import type { CommandOf } from '../../../../model/command.ts';
import { QUEUE_CHANGES, QUEUE_PATCH } from '../../../../model/options/queue.ts';
import { QUEUE_SETTINGS } from '../../../../model/queue.ts';
import { listSecretIds } from '../../../../model/secret.ts';
import { withOptions } from '../../../../model/tasks/spec.ts';
import { hasRule } from '../../../../model/versions.ts';
import { fieldError, QuorateError } from '../../../../protocol/errors.ts';
import type { QueryOf } from '../../../../protocol/http.ts';
import type { QueueOptions } from '../../../../protocol/schemas/queues.ts';
import type { ScheduleBody } from '../../../../protocol/schemas/schedules.ts';
import type { Manifest } from '../../../../protocol/schemas/services.ts';
import type { Replica } from '../../../replica/replica.ts';
import {
  planScheduleRemovals,
  planServiceRemovals,
} from '../../../services/application-changes.ts';
import type { FileNames } from '../../../services/application-names.ts';
import { releaseLoad } from '../../../services/capacity-forecast.ts';
import { checkDependencies, createServiceFinder } from '../../../services/dependencies.ts';
import { type Change, chooseAction, diff } from '../../../services/diff.ts';
import type { FileSecrets } from '../../../services/file-secrets.ts';
import type { FoundService } from '../../../services/run-config.ts';
import { diffNewSchedule, diffSchedules } from '../../../services/schedule-diff.ts';
import { withSingleNodeDefaults } from '../../../services/single-node.ts';
import { ExpansionBudget } from '../../../shared/page-size.ts';
import { type Caller, requireRole } from '../../../shared/roles.ts';
import { parseOptions } from '../../../tasks/options.ts';
import type { HandlersOptions } from '../options.ts';
import { requireLeadership } from '../read-consistency.ts';
import { parseSchedule, toUpsertCommand } from '../schedules/spec.ts';
import { listUpdateNotes } from './kept-settings.ts';
import { type FileContext, type Item, planService } from './plan-service.ts';

/** An item with its name in the file. An item that is no longer in the file is named by its id. */
export type NamedItem = Item & { readonly name: string };

/**
 * Returns an item for each part of the file, in order, followed by an item for each service and
 * schedule that the file no longer defines.
 */
export async function planItems(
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

/** Prefixes the path of an item's error with the item's place in the file, as in `services.web`. */
export const inSection = (kind: Change['kind'], name: string, error: unknown): unknown =>
  error instanceof QuorateError
    ? fieldError([`${kind}s`, name, ...(error.path ?? [])], error.reason, 'body', error.code)
    : error;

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
