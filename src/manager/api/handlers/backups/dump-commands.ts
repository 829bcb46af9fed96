import type { DumpCommands } from '../../../../model/backups/volumes.js';
import { fillReferences } from '../../../../model/workflow-parameters.js';
import { fieldError } from '../../../../protocol/errors.js';
import { isInnerPath } from '../../../services/run-config.js';

/** The references to volumes in a command, such as `volumes.db`. */
export function listVolumeReferences(command: readonly string[]): string[] {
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
    const path = ['backup', 'restore', 'file'];
    if (!isInnerPath(commands.restore.file) || commands.restore.file.includes('${'))
      throw fieldError(
        path,
        'expected the path of a file within the volume, without . and .., such as dump.rdb',
      );
  }

  for (const field of ['dump', 'restore', 'ready'] as const) {
    const command = commands[field];
    if (command === null || 'file' in command) continue;
    for (const name of listVolumeReferences(command)) {
      if (!known.includes(name))
        throw fieldError(
          ['backup', field],
          `there is no \${${name}}: service ${commands.service} has only ${known.join(' and ')}`,
        );
    }
  }
}
