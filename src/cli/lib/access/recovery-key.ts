/** The flag --recovery-key-file. The recovery key of a cluster is needed to restore its backups. */
import { Option } from 'commander';
import { parseRecoveryKeys } from '../../../backups/keys.ts';
import { readTextFile } from '../../../shared/text-file.ts';
import { UsageError } from '../../../terminal/exit.ts';
import { collect } from '../command.ts';

/** The key comes from a file, because other users can see the arguments of a process. */
export const recoveryKeyOption = (description: string): Option =>
  new Option('--recovery-key-file <file>', description);

export function readRecoveryKey(file: string): string {
  try {
    return readTextFile(file).trim();
  } catch (error) {
    throw new UsageError(
      `--recovery-key-file ${file}: cannot be read (${(error as Error).message})`,
    );
  }
}

/** After a key was replaced, older backups need the old key, so this flag can be repeated. */
export const recoveryKeysOption = (description: string): Option =>
  recoveryKeyOption(`${description}. Repeat the flag to give several keys`).argParser<string[]>(
    collect,
  );

/** Each file has one or more recovery keys or age identities. */
export const readRecoveryKeys = (files: readonly string[] = []): string[] =>
  files.flatMap((file) => parseRecoveryKeys(readRecoveryKey(file)));
