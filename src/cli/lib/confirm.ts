import { createInterface } from 'node:readline/promises';
import { printStderr } from '../../terminal/output.ts';

/** Asks a question on the terminal, unless the user gave --yes. Returns false without a terminal. */
export async function confirm(question: string, { yes }: { yes?: boolean }): Promise<boolean> {
  if (yes === true) return true;
  if (!process.stdin.isTTY) {
    printStderr('there is no terminal to ask on: confirm with --yes');
    return false;
  }
  const prompt = createInterface({ input: process.stdin, output: process.stderr });
  try {
    return (await prompt.question(`${question} Type yes: `)).trim() === 'yes';
  } finally {
    prompt.close();
  }
}
