import {
  type BackupPolicy,
  DEFAULT_VOLUME_BACKUP_EVERY_MS,
  type DeclaredPolicy,
  type DumpCommands,
} from '../../../../model/backups/volumes.ts';
import { formatExactDuration } from '../../../../model/text/durations.ts';
import { fillReferences } from '../../../../model/workflow-parameters.ts';
import type { VolumeDefinition } from '../../../../protocol/backups/volume-schemas.ts';
import { fieldError } from '../../../../protocol/errors.ts';
import type { FileNames } from '../../../services/application-names.ts';
import { isInnerPath } from '../../../services/run-config.ts';
import { requireDuration } from '../../../tasks/options.ts';

type BackupDefinition = Exclude<VolumeDefinition['backup'], false | undefined>;

const FIELDS_OF_DUMPS = ['service', 'restore', 'ready', 'idleTimeout'] as const;

const invalidField = (field: string, reason: string) => fieldError(['backup', field], reason);

/**
 * `writers` are the ids of the file's services that write to the volume. Throws a QuorateError
 * whose path is relative to the volume's definition.
 */
export function parsePolicy(
  backup: BackupDefinition,
  writers: readonly string[],
  names: FileNames,
): BackupPolicy {
  const { every = DEFAULT_VOLUME_BACKUP_EVERY_MS, keep = {}, live = false } = backup;
  const everyMs = requireDuration('every', every);
  const safeguards = parseSafeguards(backup);

  const { dump, restore, ready = null } = backup;
  if (dump === undefined) {
    checkArchive(backup, writers);
    return { everyMs, keep, isLive: live, commands: null, ...safeguards };
  }

  if (live)
    throw invalidField('live', 'a volume is saved either by a dump or as files: remove live');
  if (restore === undefined)
    throw invalidField('restore', 'a dump is useless without the command that loads it');

  const commands = { service: chooseDumpService(backup, writers, names), dump, restore, ready };
  return { everyMs, keep, isLive: false, ...safeguards, commands };
}

function checkArchive(backup: BackupDefinition, writers: readonly string[]): void {
  const strayField = FIELDS_OF_DUMPS.find((field) => field in backup);
  if (strayField !== undefined)
    throw invalidField(
      'dump',
      `${strayField} is only for a dump: add the command that writes the dump`,
    );

  if (writers.length > 0 && !backup.live)
    throw fieldError(
      ['backup'],
      `service ${writers[0]} writes to this volume, and a copy of a running database's files is no backup. For a database, name the commands dump and restore. For files that may be copied while they change, such as uploads, write live: true`,
    );
}

/** The commands run in the service that the file names, or else in the volume's only writer. */
function chooseDumpService(
  backup: BackupDefinition,
  writers: readonly string[],
  names: FileNames,
): string {
  const onlyWriter = writers.length === 1 ? writers[0] : undefined;
  const service = backup.service === undefined ? onlyWriter : names.toId('service', backup.service);
  if (service === undefined || !writers.includes(service))
    throw invalidField('service', 'name a service of this file that writes to the volume');
  return service;
}

/** A field that the file omits is left out, so that an unchanged file changes no record. */
function parseSafeguards({
  idleTimeout,
  mayShrink,
}: BackupDefinition): Pick<BackupPolicy, 'idleTimeoutMs' | 'mayShrink'> {
  const hasTimeout = idleTimeout !== undefined;

  return {
    ...(hasTimeout && { idleTimeoutMs: requireDuration('idleTimeout', idleTimeout) }),
    ...(mayShrink && { mayShrink }),
  };
}

/** The reverse of `parsePolicy`, for showing the user which fields a file changes. */
export function toFileFields(policy: DeclaredPolicy): object {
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

/** The references to volumes in a command, such as `volumes.db`. */
function listVolumeReferences(command: readonly string[]): string[] {
  const names: string[] = [];
  // `fillReferences` is used only to visit each `${name}`. The callback replaces nothing.
  for (const word of command) fillReferences(word, (name) => void names.push(name));
  return names.filter((name) => name.startsWith('volumes.'));
}

/**
 * Throws for the mistakes in a volume's `backup` that would otherwise show only during a restore.
 * `known` are the references to the volumes that the commands' service mounts.
 */
export function checkDumpCommands(commands: DumpCommands, known: readonly string[]): void {
  if ('file' in commands.restore) {
    if (!isInnerPath(commands.restore.file) || commands.restore.file.includes('${'))
      throw fieldError(
        ['backup', 'restore', 'file'],
        'expected the path of a file within the volume, without . and .., such as dump.rdb',
      );
  }

  for (const field of ['dump', 'restore', 'ready'] as const) {
    const command = commands[field];
    if (command === null || 'file' in command) continue;
    for (const name of listVolumeReferences(command)) {
      if (!known.includes(name))
        throw invalidField(
          field,
          `there is no \${${name}}: service ${commands.service} has only ${known.join(' and ')}`,
        );
    }
  }
}
