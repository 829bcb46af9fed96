import { execFile } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { packageRoot } from '../../../src/shared/package.ts';

/** The URL of a module below src/, as a string literal for the text of a program. */
export const quoteSource = (path: string): string =>
  JSON.stringify(pathToFileURL(join(packageRoot(), 'src', path)).href);

/** Runs a user's program, and resolves with its output. After a failure, that includes stderr. */
export function runProgram(
  folder: string,
  text: string,
  { flags = [], env = {} }: { readonly flags?: string[]; readonly env?: NodeJS.ProcessEnv } = {},
): Promise<string> {
  const file = join(folder, 'program.mjs');
  writeFileSync(file, text);

  const options = { env: { ...process.env, ...env }, timeout: 120_000 };
  return new Promise((resolve) => {
    execFile(process.execPath, [...flags, file], options, (error, stdout, stderr) =>
      resolve(error === null ? stdout : `${stdout}failed: ${stderr}`),
    );
  });
}
