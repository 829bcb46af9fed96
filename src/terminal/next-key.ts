/** Lets the operator of a restore choose the recovery key of future backups (backups/replaced-key.ts). */
import { createInterface } from 'node:readline/promises';
import { Option } from 'commander';
import { UsageError } from './exit.ts';
import { printStderr } from './output.ts';
import { sanitize } from './text.ts';

const CHOICES = ['keep', 'new'] as const;
export type NextKey = (typeof CHOICES)[number];

export const nextKeyOption = (condition: string): Option =>
  new Option(
    '--next-key <choice>',
    `${condition}: keep the recovery key of the backup for future backups, or create a new key (default: keep, but ask if a newer backup has another key)`,
  ).choices(CHOICES);

/**
 * `newerBackup` names a backup that has another key. Throws UsageError if the operator must be
 * asked, but gives no answer.
 */
export async function chooseNextKey(newerBackup: string | null): Promise<NextKey> {
  if (newerBackup === null) return 'keep';
  printStderr(
    `The newer backup ${sanitize(newerBackup)} has another recovery key, so the key of this backup seems to have been replaced. The restored cluster can keep the old key, which you must then keep too, or it can get a new key.`,
  );

  const answer = process.stdin.isTTY ? await ask('Type keep or new: ') : '';
  const choice = CHOICES.find((word) => word === answer);
  if (choice !== undefined) return choice;
  throw new UsageError(
    'choose the recovery key of future backups with --next-key keep or --next-key new. Nothing was changed',
  );
}

async function ask(question: string): Promise<string> {
  const prompt = createInterface({ input: process.stdin, output: process.stderr });
  try {
    return (await prompt.question(question)).trim();
  } finally {
    prompt.close();
  }
}
