/**
 * The manager's side of `quorate apply`. A manifest is the user's file, with queues, services and
 * schedules. If the file has a name, it is an application, and owns what it defines.
 *
 * 1. Plan: each entry of the file becomes an item, with a command and a description of its change
 *    (plan-file.ts). What has left the file is removed with `prune`, or gets the action `keep`.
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
import { checkPermission } from '../../../../cluster/commands/table.ts';
import { checkApplication } from '../../../../cluster/queries/deployments/applications.ts';
import { findPlan } from '../../../../cluster/queries/deployments/deployments.ts';
import { observeAll } from '../../../../cluster/queries/services/services.ts';
import type { ClusterState } from '../../../../cluster/state/state.ts';
import { scopeOf } from '../../../../model/access/scope.ts';
import type { CommandOf, Rejection } from '../../../../model/command.ts';
import type { Call, RecordedCall } from '../../../../model/repeated-call.ts';
import { getVersion } from '../../../../model/service.ts';
import { fieldError, nestError, QuorateError } from '../../../../protocol/errors.ts';
import type { QueryOf } from '../../../../protocol/http.ts';
import type { ApplyResult, Manifest } from '../../../../protocol/schemas/services.ts';
import type { Replica } from '../../../replica/replica.ts';
import { listVolumeChanges } from '../../../services/application-changes.ts';
import { FileNames } from '../../../services/application-names.ts';
import type { Change } from '../../../services/diff.ts';
import { FileSecrets } from '../../../services/file-secrets.ts';
import { withHostWarnings } from '../../../services/host-names.ts';
import { withPauseNotes } from '../../../services/notes.ts';
import { planRegistries } from '../../../services/registries.ts';
import { checkSideEffects } from '../../../services/rights.ts';
import { withRouteWarnings } from '../../../services/routes.ts';
import { withSingleNode } from '../../../services/single-node.ts';
import { createWriterCheck } from '../../../services/volume-writers.ts';
import { measureJson } from '../../../shared/json-size.ts';
import { type Caller, outOfScope } from '../../../shared/roles.ts';
import { createMountCheck } from '../../../tasks/mount-writers.ts';
import { planVolumePolicies } from '../backups/volume-policies.ts';
import type { HandlersOptions } from '../options.ts';
import { requireSuccess, withCaller } from '../propose.ts';
import { requireLeadership } from '../read-consistency.ts';
import { toError } from '../rejections.ts';
import { findRecordedCall } from '../repeated-calls.ts';
import { locateInSchedule } from '../schedules/spec.ts';
import { describeKept, takesOverSettings } from './kept-settings.ts';
import { inSection, type NamedItem, planItems } from './plan-file.ts';
import type { Item } from './plan-service.ts';

/** The size of a manifest is limited, because the whole file goes into one log entry. */
const MAX_MANIFEST_BYTES = 4 << 20;
const MAX_RECORDED_FIELDS = 8;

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

/** Returns the volumes that the new and changed items write to. */
function listWrittenVolumes(items: readonly Item[]): Set<string> {
  const tasks = items.flatMap(({ change, tasks = [] }) => (change.action === 'none' ? [] : tasks));
  const uses = tasks.flatMap(({ volumes = [] }) => volumes);
  return new Set(uses.flatMap(({ name, readOnly }) => (readOnly ? [] : name)));
}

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
