import { readFileSync } from 'node:fs';
import { Option } from 'commander';
import { UsageError } from '../../terminal/exit.js';

/** The key comes from a file, because other users can see the arguments of a process. */
export const recoveryKeyOption = (description: string): Option =>
  new Option('--recovery-key-file <file>', description);

export function readRecoveryKey(file: string): string {
  try {
    return readFileSync(file, 'utf8').trim();
  } catch (error) {
    throw new UsageError(
      `--recovery-key-file ${file}: cannot be read (${(error as Error).message})`,
    );
  }
}
