/*
 * What `quorate apply` does with the section `volumes` of a file
 * (docs/operations/backup.md#back-up-a-volume). A volume's *policy* says how it is backed up:
 *
 *   the file has       the cluster has    result
 *   backup: { ... }    anything           The declared policy is stored.
 *   backup: false      anything           The volume opts out, and its backups stop.
 *   no backup          backups            The stored policy is kept, and the user gets a warning.
 *   no backup          no backups         The policy is undeclared, and the user gets a note.
 *
 * The third row is there because a pipeline that goes back to an older file must not end the
 * backups while nobody is looking.
 *
 * Only an admin may delete a backup, so only an admin may shorten a retention or stop the backups.
 * The file of another role is still applied, but with the longer retention and a warning.
 */

import { listVolumes } from '../../../../cluster/commands/deployments/manifest-parts.ts';
import { listWritingServices } from '../../../../cluster/queries/backups.ts';
import { isSame } from '../../../../cluster/queries/services/services.ts';
import type { ClusterState } from '../../../../cluster/state/state.ts';
import { DEFAULT_RETENTION, type Retention } from '../../../../model/backups/store.ts';
import {
  type DeclaredPolicy,
  getDumpCommands,
  hasOptedOut,
  isUndeclared,
} from '../../../../model/backups/volumes.ts';
import type { ManifestPart } from '../../../../model/command.ts';
import { toVolumeReference, volumesOf } from '../../../../model/volume.ts';
import type { VolumeDefinition } from '../../../../protocol/backups/volume-schemas.ts';
import { fieldError, QuorateError } from '../../../../protocol/errors.ts';
import type { Manifest } from '../../../../protocol/schemas/services.ts';
import type { FileNames } from '../../../services/application-names.ts';
import { type Change, diff } from '../../../services/diff.ts';
import { type Caller, requireRole } from '../../../shared/roles.ts';
import { checkDumpCommands, parsePolicy, toFileFields } from './parse-policy.ts';

/** The file that is being applied. */
interface AppliedFile {
  readonly manifest: Manifest;
  /** The commands that store the file's services and schedules. */
  readonly parts: readonly ManifestPart[];
  /** Turns a name in the file, such as `db`, into a full name, such as `shop.db`. */
  readonly names: FileNames;
  /** The full names of the volumes that the file's services and schedules mount. */
  readonly mounted: ReadonlySet<string>;
  /** The ids of the file's services that write to each volume. */
  readonly writers: ReadonlyMap<string, readonly string[]>;
}

/** What applying the file means for the backups of one volume. */
interface Decision {
  readonly name: string;
  readonly policy: DeclaredPolicy;
  /** Whether the volume keeps its stored policy, although the file no longer declares backups. */
  readonly isKept: boolean;
  /** Whether the file asks for a shorter retention than its caller may set. */
  readonly isOverruled: boolean;
  /** The first service of the file that writes to the volume. */
  readonly writer: string | undefined;
}

/**
 * Compares the backups that a file declares with the backups that the cluster knows. `updates` are
 * the policies that the file changes. Throws a QuorateError that points to the field which is wrong.
 */
export function planVolumePolicies(
  state: ClusterState,
  manifest: Manifest,
  parts: readonly ManifestPart[],
  names: FileNames,
  caller: Caller | null,
) {
  const mounted = new Set(parts.flatMap(listVolumes));
  const file = { manifest, parts, names, mounted, writers: groupWritersByVolume(parts) };

  const decisions = decidePolicies(state, file, isAdmin(caller));
  const updates = decisions
    .filter(({ name, policy }) => !isSame(policy, getStoredPolicy(state, name)))
    .map(({ name, policy }) => {
      const commands = getDumpCommands(policy);
      const hasNewCommands = !isSame(commands, getDumpCommands(getStoredPolicy(state, name)));
      const tokenId = hasNewCommands && { tokenId: caller?.token ?? '' };
      return { name, policy, ...tokenId, ...toKeepsOld(caller) };
    });
  if (updates.length > 0) requireRole(caller, 'execute');

  /** Returns the file's other changes together with the changed policies, warnings and notes. */
  function describe(otherChanges: readonly Change[]): Change[] {
    const changes = [...otherChanges];

    for (const { name, policy } of updates) {
      const changedFields = diff(toFileFields(getStoredPolicy(state, name)), toFileFields(policy));
      amendChange(changes, 'volume', name, ({ action, fields }) => ({
        action: action === 'create' ? 'create' : 'update',
        fields: [...fields, ...changedFields],
      }));
    }

    for (const decision of decisions) addAdvice(changes, state, decision);
    return changes;
  }

  return { updates, describe };
}

const getStoredPolicy = (state: ClusterState, name: string): DeclaredPolicy =>
  state.volumes.backups.get(name)?.policy ?? null;

const makesBackups = (policy: DeclaredPolicy): boolean =>
  !isUndeclared(policy) && !hasOptedOut(policy);

function groupWritersByVolume(parts: readonly ManifestPart[]): Map<string, string[]> {
  const writers = new Map<string, string[]>();
  for (const part of parts) {
    if (part.type !== 'upsertService') continue;
    for (const { name, readOnly } of volumesOf(part.template.task)) {
      if (!readOnly) writers.set(name, [...(writers.get(name) ?? []), part.settings.id]);
    }
  }
  return writers;
}

const isAdmin = (caller: Caller | null): boolean => caller === null || caller.role === 'admin';

/** The field with which a command says that its caller must not push out a volume's old backups. */
export const toKeepsOld = (caller: Caller | null): { keepsOld?: true } =>
  isAdmin(caller) ? {} : { keepsOld: true };

function decidePolicies(state: ClusterState, file: AppliedFile, mayShorten: boolean): Decision[] {
  return Array.from(readDeclaredPolicies(state, file), ([name, declared]) => {
    const stored = getStoredPolicy(state, name);
    const isKept = isUndeclared(declared) && makesBackups(stored);
    const wanted = isKept ? stored : declared;
    const policy = mayShorten ? wanted : withoutShorterRetention(state, name, wanted);
    return {
      name,
      policy,
      isKept,
      isOverruled: !isSame(policy, wanted),
      writer: file.writers.get(name)?.[0],
    };
  });
}

/** Returns `wanted`, except for what would keep fewer backups than the volume keeps now. */
function withoutShorterRetention(
  state: ClusterState,
  name: string,
  wanted: DeclaredPolicy,
): DeclaredPolicy {
  const { policy: stored = null, formerKeep = {}, last } = state.volumes.backups.get(name) ?? {};
  if (!wanted) return stored || wanted;
  const hasNothingToLose = !stored && !last;
  if (hasNothingToLose) return wanted;

  // A field that a policy leaves out follows the store, so leaving it out can shorten it too.
  const defaults = state.access.backupStore?.keep ?? DEFAULT_RETENTION;
  const current = stored ? stored.keep : formerKeep;
  const keep: Partial<Record<keyof Retention, number>> = {};
  for (const field of ['last', 'hourly', 'daily'] as const) {
    const isShorter = (wanted.keep[field] ?? defaults[field]) < (current[field] ?? defaults[field]);
    const count = isShorter ? current[field] : wanted.keep[field];
    if (count !== undefined) keep[field] = count;
  }
  return { ...wanted, keep };
}

/** What the file says about each volume that it lists or is responsible for, by the full name. */
function readDeclaredPolicies(state: ClusterState, file: AppliedFile): Map<string, DeclaredPolicy> {
  const policies = new Map<string, DeclaredPolicy>();
  // A policy stays undeclared (null) unless the section `volumes` has an entry for the volume.
  for (const name of file.mounted) {
    if (isResponsibleFor(state, file, name)) policies.set(name, null);
  }

  for (const [localName, definition] of Object.entries(file.manifest.volumes ?? {})) {
    try {
      const name = file.names.toId('volume', localName);
      policies.set(name, readDefinition(file, name, definition));
    } catch (error) {
      if (!(error instanceof QuorateError)) throw error;
      const pathInFile = ['volumes', localName, ...(error.path ?? [])];
      throw fieldError(pathInFile, error.reason, 'body', error.code);
    }
  }
  return policies;
}

/**
 * Several files may mount one volume, and the file with the service that writes to the volume
 * decides about its backups. If no service writes to the volume, the file of an application
 * decides.
 */
function isResponsibleFor(state: ClusterState, file: AppliedFile, name: string): boolean {
  if (file.writers.has(name)) return true;
  const isApplication = file.names.application !== '';
  return isApplication && listWritingServices(state, name).length === 0;
}

function readDefinition(
  file: AppliedFile,
  name: string,
  { backup }: VolumeDefinition,
): DeclaredPolicy {
  if (!file.mounted.has(name))
    throw fieldError([], 'no service or schedule of this file mounts a volume with this name');
  if (backup === undefined) return null;

  if (backup === false) return false;

  const policy = parsePolicy(backup, file.writers.get(name) ?? [], file.names);
  const { commands } = policy;
  if (commands !== null) checkDumpCommands(commands, listKnownReferences(file, commands.service));
  return policy;
}

/** The references, such as `volumes.db`, to the volumes that a service of the file mounts. */
const listKnownReferences = ({ parts, names }: AppliedFile, service: string): string[] =>
  parts
    .filter((part) => part.type === 'upsertService' && part.settings.id === service)
    .flatMap(listVolumes)
    .map((name) => toVolumeReference(names.application, name));

/** Tells the user if a volume gets no backups, or gets backups that the file does not show. */
function addAdvice(
  changes: Change[],
  state: ClusterState,
  { name, policy, isKept, isOverruled, writer }: Decision,
): void {
  const hasWritableStore = state.access.backupStore?.isReadOnly === false;

  if (isOverruled) {
    const text =
      'the file would keep fewer backups of this volume, or stop its backups, which only an admin may do. So the backups continue with the longer retention. To change that, apply the file once with an admin token';
    amendChange(changes, 'volume', name, () => ({ warnings: [{ code: 'retentionKept', text }] }));
  } else if (makesBackups(policy) && !hasWritableStore) {
    const text =
      'this cluster has no store for backups, so the volume is not backed up. To set a store, see quorate backup store set --help';
    amendChange(changes, 'volume', name, () => ({
      warnings: [{ code: 'backupStoreMissing', text }],
    }));
  } else if (isKept) {
    const text =
      'the file no longer declares backups for this volume, but they continue as they were last declared. To stop them, write backup: false for the volume, and apply the file as an admin';
    amendChange(changes, 'volume', name, () => ({ warnings: [{ code: 'backupKept', text }] }));
  } else if (isUndeclared(policy) && writer !== undefined) {
    const text = `volume ${name} has no backups, so its data is lost if its disk is. Declare its backup in the section volumes, or write backup: false there`;
    amendChange(changes, 'service', writer, ({ notes = [] }) => ({
      notes: [...notes, { code: 'volumeNotBackedUp', text }],
    }));
  }
}

/** Overwrites some properties of the entry for a volume or a service. A missing entry is added. */
function amendChange(
  changes: Change[],
  kind: Change['kind'],
  id: string,
  amend: (before: Change) => Partial<Change>,
): void {
  const existing = changes.find((change) => change.kind === kind && change.id === id);
  const before = existing ?? { kind, id, action: 'none', fields: [] };
  const after = { ...before, ...amend(before) };

  if (existing === undefined) changes.push(after);
  else changes[changes.indexOf(existing)] = after;
}
