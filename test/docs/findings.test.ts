/** The list in findings/README.md has the first paragraph of each script's header. */
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import t from '../support/exact-tap.js';
import { packageRoot } from '../support/package-root.js';
import { checkFile } from './generated.js';

const FOLDER = join(packageRoot(), 'findings');
const HEADING = '## All findings\n';

function toItem(script: string): string {
  const [header = ''] = /(?:^# .*\n)+/m.exec(readFileSync(join(FOLDER, script), 'utf8')) ?? [];
  const summary = header.replace(/^# /gm, '').replaceAll('\n', ' ').trim();
  return `- [${script}](${script}): ${summary}\n`;
}

t.test('findings/README.md lists every finding', async (t) => {
  const [introduction] = readFileSync(join(FOLDER, 'README.md'), 'utf8').split(HEADING);
  const scripts = readdirSync(FOLDER).filter((name) => name.endsWith('.sh'));
  checkFile(
    t,
    'findings/README.md',
    `${introduction}${HEADING}\n${scripts.sort().map(toItem).join('')}`,
  );
});
