/** The commands of examples/bookshop/README.md. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { packageRoot } from '../package-root.ts';

export function getSection(heading: string): string {
  const page = readFileSync(join(packageRoot(), 'examples/bookshop/README.md'), 'utf8');
  const found = page.split(/^#+ (?:\d\. )?/m).find((each) => each.startsWith(`${heading}\n`));
  if (found === undefined) throw new Error(`the bookshop's README has no section "${heading}"`);
  return found;
}

/** The blocks of commands under a heading. */
export const getScripts = (heading: string): string[] =>
  [...getSection(heading).matchAll(/\n```sh\n([\s\S]*?)\n```/g)].map(([, script = '']) => script);

export const getScript = (heading: string): string => getScripts(heading).join('\n');

/** Resolves with all output. Rejects with it at the first command that fails. */
export async function runScript(
  script: string,
  cwd: string,
  env: NodeJS.ProcessEnv,
): Promise<string> {
  const shell = spawn('bash', ['-eo', 'pipefail', '-c', `exec 2>&1\n${script}`], {
    cwd,
    env: { ...env, NO_COLOR: '1' },
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  let output = '';
  shell.stdout.setEncoding('utf8').on('data', (text: string) => {
    output += text;
  });

  const [code] = await once(shell, 'close');
  if (code !== 0) throw new Error(`${script}\nhas exited with ${code}:\n${output}`);
  return output;
}
