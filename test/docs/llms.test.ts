/** llms.txt is the index of the documentation in the format of https://llmstxt.org. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import t from '../support/exact-tap.ts';
import { packageRoot } from '../support/package-root.ts';
import { checkFile } from './generated.ts';

const read = (path: string): string => readFileSync(join(packageRoot(), path), 'utf8');

/** The format allows only one link in each item, so a line with several links becomes several items. */
function listItems(line: string, seen: Set<string>): string[] {
  // Each match has the label and the path of `[label](path#anchor)`. A note follows after a colon.
  const links = [...line.matchAll(/\[([^\]]+)\]\(([^)#]+)(?:#[^)]*)?\)/g)];
  const note = links.length === 1 ? (/\)(: .*)$/.exec(line)?.[1] ?? '') : '';
  return links.flatMap(([, label, link = '']) => {
    const path = join('docs', link);
    if (seen.has(path)) return [];
    seen.add(path);
    const title = /^# (.+)/.exec(read(path))?.[1] ?? label;
    return [`- [${title}](${path})${note}`];
  });
}

t.test('llms.txt follows the index of the documentation', async (t) => {
  const seen = new Set<string>();
  const [, ...sections] = read('docs/README.md').split(/^## /m);
  const blocks = [
    '# Quorate',
    '> Quorate runs background jobs, schedules, durable steps and services, and loses no task when a machine crashes. It is one npm package, and replicates its own state with Raft.',
    'Before you write code for Quorate, read skills/quorate/SKILL.md, which names the mistakes that newcomers make. All paths are relative to this file.',
    ...sections.flatMap((section) => {
      const [title, ...lines] = section.split('\n');
      // The format reserves the title Optional for what an agent may skip.
      const heading = `## ${title === 'Internals' ? 'Optional' : title}`;
      return [heading, lines.flatMap((line) => listItems(line, seen)).join('\n')];
    }),
  ];

  checkFile(t, 'llms.txt', `${blocks.join('\n\n')}\n`);
  t.ok(seen.size > 50, `${seen.size} pages`);
});
