/* The section `volumes` of a file (docs/operations/backup.md#back-up-a-volume). */

import { listVolumes } from '../../../../cluster/commands/manifest.js';
import { isSame } from '../../../../cluster/queries/services.js';
import { listServicesOn, listWrittenBy } from '../../../../cluster/queries/backups.js';
import type { ClusterState } from '../../../../cluster/state/state.js';
import type { CommandOf, ManifestPart } from '../../../../model/command.js';
import { formatExactDuration } from '../../../../model/durations.js';
import { allows } from '../../../../model/permissions.js';
import { toVolumeReference, volumesOf } from '../../../../model/volume.js';
import {
  type BackupPolicy,
  DEFAULT_VOLUME_BACKUP_EVERY_MS,
  type DeclaredPolicy,
} from '../../../../model/backups/volumes.js';
import { fieldError, QuorateError } from '../../../../protocol/errors.js';
import type { ApplyResult, Manifest } from '../../../../protocol/schemas/services.js';
import type { VolumeDefinition } from '../../../../protocol/backups/volume-schemas.js';
import { type Caller, permissionDenied } from '../../access/roles.js';
import { requireRule } from '../rules.js';
import { requireDuration } from '../task-options.js';
import { diff } from '../services/diff.js';
import { checkDumpCommands } from './dump-commands.js';
import type { FileNames } from '../services/names.js';

type Change = ApplyResult['changes'][number];

/** The backups that a file declares, compared with the backups that the cluster knows. */
export class VolumePolicies {
  /** The policies that the file changes. */
  readonly updates: NonNullable<CommandOf<'applyManifest'>['backups']>;
  readonly #state: ClusterState;
  /** The services of the file that write to each volume. */
  readonly #writers = new Map<string, string[]>();
  readonly #policies = new Map<string, DeclaredPolicy>();
  /** The volumes that keep their backups, although the file no longer declares any. */
  readonly #kept: string[];

  /** Throws a QuorateError that points to the field which is wrong. */
  constructor(
    state: ClusterState,
    manifest: Manifest,
    parts: readonly ManifestPart[],
    names: FileNames,
    caller: Caller | null,
  ) {
    this.#state = state;
    for (const part of parts)
      if (part.type === 'upsertService')
        for (const { name, readOnly } of volumesOf(part.template.task))
          if (!readOnly)
            this.#writers.set(name, [...(this.#writers.get(name) ?? []), part.settings.id]);

    const mounted = new Set(parts.flatMap(listVolumes));
    // Several files may mount one volume, and the file of the volume's writer decides about backups.
    const hasStoredWriter = (id: string): boolean =>
      listServicesOn(state, [id]).some((service) => listWrittenBy(service).includes(id));
    for (const id of mounted)
      if (this.#writers.has(id) || (names.application !== '' && !hasStoredWriter(id)))
        this.#policies.set(id, null);

    for (const [name, { backup }] of Object.entries(manifest.volumes ?? {}))
      try {
        const id = names.toId('volume', name);
        if (!mounted.has(id))
          throw fieldError(
            [],
            'no service or schedule of this file mounts a volume with this name',
          );

        if (backup !== undefined) requireRule(state, 'volumeBackups', 'a backup of a volume');
        const policy = backup ? this.#parse(id, backup, names) : (backup ?? null);
        const { commands } = policy || {};
        if (commands)
          checkDumpCommands(state, commands, listKnownReferences(parts, commands.service, names));
        this.#policies.set(id, policy);
      } catch (error) {
        if (!(error instanceof QuorateError)) throw error;
        throw fieldError(
          ['volumes', name, ...(error.path ?? [])],
          error.reason,
          'body',
          error.code,
        );
      }

    // A pipeline that goes back to an older file must not end the backups while nobody is looking.
    this.#kept = [...this.#policies.keys()].filter(
      (id) => this.#policies.get(id) === null && this.#getStored(id),
    );
    for (const id of this.#kept) this.#policies.set(id, this.#getStored(id));

    this.updates = [...this.#policies]
      .filter(([name, policy]) => !isSame(policy, this.#getStored(name)))
      .map(([name, policy]) => ({ name, policy }));
    if (this.updates.length > 0 && caller !== null && !allows(caller.role, 'execute'))
      throw permissionDenied(caller, 'execute');
  }

  #getStored(name: string): DeclaredPolicy {
    return this.#state.volumes.backups.get(name)?.policy ?? null;
  }

  #parse(
    id: string,
    backup: Exclude<VolumeDefinition['backup'], false | undefined>,
    names: FileNames,
  ): DeclaredPolicy {
    const {
      every = DEFAULT_VOLUME_BACKUP_EVERY_MS,
      keep = {},
      live = false,
      dump,
      restore,
      ready,
    } = backup;
    const fail = (field: string, reason: string) => fieldError(['backup', field], reason);
    const everyMs = requireDuration('every', every);
    const writers = this.#writers.get(id) ?? [];
    const safeguards = this.#parseSafeguards(backup);

    if (dump === undefined) {
      const stray = (['service', 'restore', 'ready', 'idleTimeout'] as const).find(
        (field) => field in backup,
      );
      if (stray !== undefined)
        throw fail('dump', `${stray} is only for a dump: add the command that writes the dump`);
      if (writers.length > 0 && !live)
        throw fieldError(
          ['backup'],
          `service ${writers[0]} writes to this volume, and a copy of a running database's files is no backup. For a database, name the commands dump and restore. For files that may be copied while they change, such as uploads, write live: true`,
        );
      return { everyMs, keep, isLive: live, commands: null, ...safeguards };
    }

    if (live) throw fail('live', 'a volume is saved either by a dump or as files: remove live');
    if (restore === undefined)
      throw fail('restore', 'a dump is useless without the command that loads it');

    const [only] = writers.length === 1 ? writers : [];
    const service = backup.service === undefined ? only : names.toId('service', backup.service);
    if (service === undefined || !writers.includes(service))
      throw fail('service', 'name a service of this file that writes to the volume');
    return {
      everyMs,
      keep,
      isLive: false,
      ...safeguards,
      commands: { service, dump, restore, ready: ready ?? null },
    };
  }

  /** A field that the file omits is left out, so that the record is the same as in 0.8.0. */
  #parseSafeguards({
    idleTimeout,
    mayShrink,
  }: Exclude<VolumeDefinition['backup'], false | undefined>): Pick<
    BackupPolicy,
    'idleTimeoutMs' | 'mayShrink'
  > {
    const hasTimeout = idleTimeout !== undefined;
    if (hasTimeout) requireRule(this.#state, 'backupSafeguards', 'idleTimeout');
    if (mayShrink) requireRule(this.#state, 'backupSafeguards', 'mayShrink');

    return {
      ...(hasTimeout && { idleTimeoutMs: requireDuration('idleTimeout', idleTimeout) }),
      ...(mayShrink && { mayShrink }),
    };
  }

  /** Adds the changed policies, and tells each service about its volumes that get no backups. */
  describe(changes: readonly Change[]): Change[] {
    const described = [...changes];
    const update = (
      kind: Change['kind'],
      id: string,
      change: (before: Change) => Partial<Change>,
    ): void => {
      const found = described.find((each) => each.kind === kind && each.id === id);
      const before = found ?? { kind, id, action: 'none', fields: [] };
      described[found ? described.indexOf(found) : described.length] = {
        ...before,
        ...change(before),
      };
    };

    for (const { name, policy } of this.updates)
      update('volume', name, ({ action, fields }) => ({
        action: action === 'create' ? action : 'update',
        fields: [...fields, ...diff(toFields(this.#getStored(name)), toFields(policy))],
      }));

    const hasStore = this.#state.access.backupStore?.isReadOnly === false;
    for (const [name, policy] of this.#policies) {
      const [writer] = this.#writers.get(name) ?? [];
      if (policy && !hasStore) {
        const text =
          'this cluster has no store for backups, so the volume is not backed up. To set a store, see quorate backup store set --help';
        update('volume', name, () => ({ warnings: [{ code: 'backupStoreMissing', text }] }));
      } else if (this.#kept.includes(name)) {
        const text =
          'the file no longer declares backups for this volume, but they continue as they were last declared. To stop them, write backup: false for the volume';
        update('volume', name, () => ({ warnings: [{ code: 'backupKept', text }] }));
      } else if (policy === null && writer !== undefined) {
        const text = `volume ${name} has no backups, so its data is lost if its disk is. Declare its backup in the section volumes, or write backup: false there`;
        update('service', writer, ({ notes = [] }) => ({
          notes: [...notes, { code: 'volumeNotBackedUp', text }],
        }));
      }
    }
    return described;
  }
}

/** The references to the volumes that a service of the file mounts. */
const listKnownReferences = (parts: readonly ManifestPart[], service: string, names: FileNames) =>
  parts
    .filter((part) => part.type === 'upsertService' && part.settings.id === service)
    .flatMap(listVolumes)
    .map((name) => toVolumeReference(names.application, name));

/** A policy with the field names that a file uses. */
function toFields(policy: DeclaredPolicy): object {
  if (!policy) return { backup: policy };
  const { everyMs, keep, isLive, commands, mayShrink, idleTimeoutMs } = policy;
  return {
    backup: {
      every: formatExactDuration(everyMs),
      keep,
      live: isLive || null,
      ...commands,
      ...(mayShrink && { mayShrink }),
      ...(idleTimeoutMs && { idleTimeout: formatExactDuration(idleTimeoutMs) }),
    },
  };
}
