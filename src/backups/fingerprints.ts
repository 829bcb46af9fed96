/*
 * A restore needs to know whether a volume's commands have changed since a backup was made. The
 * manifest cannot quote the commands, because it is not encrypted, and a command may contain a
 * password. A whole hash would let a reader of the bucket confirm a guess of that password. So the
 * manifest has only 16 bits of the hash, which miss one change in 65,536.
 */
import { createHash } from 'node:crypto';
import type { BackupManifest, CommandFingerprints } from '../model/backups/store.ts';
import type { DumpCommands } from '../model/backups/volumes.ts';

const HEX_DIGITS = 4;

const toFingerprint = (command: unknown): string =>
  createHash('sha256').update(JSON.stringify(command)).digest('hex').slice(0, HEX_DIGITS);

export const toFingerprints = ({ dump, restore }: DumpCommands): CommandFingerprints => ({
  dump: toFingerprint(dump),
  restore: toFingerprint(restore),
});

/**
 * Whether the volume's `dump` or `restore` differs from what was declared when a backup was made.
 * Returns false if that is unknown, as it is for archives.
 */
export function hasCommandChanged(
  { fingerprints }: Pick<BackupManifest, 'fingerprints'>,
  commands: DumpCommands,
  field: keyof CommandFingerprints,
): boolean {
  const recorded = fingerprints?.[field];
  return recorded !== undefined && recorded !== toFingerprints(commands)[field];
}
