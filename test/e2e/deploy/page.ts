import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { packageRoot } from '../../support/package-root.ts';

/** Extracts the commands from docs/operations/setup.md. */

function section(heading: string): string {
  const page = readFileSync(join(packageRoot(), 'docs/operations/setup.md'), 'utf8');
  const found = page.split(/^## /m).find((each) => each.startsWith(heading));
  if (found === undefined) throw new Error(`docs/operations/setup.md has no section "${heading}"`);
  return found;
}

/** Lines of the first block of commands under a heading. */
export const commandsUnder = (heading: string): string[] =>
  /\n```sh\n([\s\S]*?)\n```/.exec(section(heading))?.[1]?.split('\n') ?? [];

/** All blocks of commands under a heading, including its subsections. */
export const scriptsUnder = (heading: string): string[] =>
  [...section(heading).matchAll(/\n```sh\n([\s\S]*?)\n```/g)].map(([, script = '']) => script);

/** The scripts that set up three machines, in their order on the page. */
export function readSystemdRecipe() {
  const [install = '', startFirst = '', startSecond = '', startWorker = '', dropRoot = ''] =
    scriptsUnder('Three machines with systemd');
  return { install, startFirst, startSecond, startWorker, dropRoot };
}
