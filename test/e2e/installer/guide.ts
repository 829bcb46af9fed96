/** The commands and files of docs/guides/first-deployment.md, for the tests of its two halves. */

import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { CLI } from '../../support/command.ts';
import { BLOCKS } from '../../support/e2e/pages.ts';
import { linkPackage } from '../../support/own-package.ts';

const blocks = BLOCKS.filter(({ page }) => page === 'docs/guides/first-deployment.md');

/** The commands under the headings that match, one for each line of their shell blocks. */
export const getCommands = (heading: RegExp): string[] =>
  blocks
    .filter((block) => block.language === 'sh' && heading.test(block.heading))
    .flatMap(({ text }) => text.trim().split('\n'));

/** The text of the file secrets.env. */
export const SECRETS = blocks.find(({ language }) => language === 'ini')?.text ?? '';

/** Does what `npm install --global` would do with this build. Returns the variables for a shell. */
export function installGlobally(prefix: string): NodeJS.ProcessEnv {
  for (const folder of ['bin', 'lib/node_modules'])
    mkdirSync(join(prefix, folder), { recursive: true });
  linkPackage(join(prefix, 'lib'));
  const script = `#!/bin/sh\nexec '${process.execPath}' '${CLI}' "$@"\n`;
  writeFileSync(join(prefix, 'bin/quorate'), script, { mode: 0o755 });
  return { PATH: `${prefix}/bin:${process.env['PATH']}`, npm_config_prefix: prefix };
}

/** Edits a file as the reader would. */
export const editFile = (path: string, edit: (text: string) => string): void =>
  writeFileSync(path, edit(readFileSync(path, 'utf8')));
