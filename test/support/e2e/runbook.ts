import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { packageRoot } from '../package-root.ts';

const RUNBOOK = readFileSync(join(packageRoot(), 'docs/operations/alerts.md'), 'utf8');

/**
 * The commands of a section, without `quorate`. Flags whose placeholder is not in `names` are
 * dropped, because the token comes from the environment.
 */
export function getCommands(section: string, names: Readonly<Record<string, string>>): string[][] {
  const text = RUNBOOK.split(`\n### ${section}\n`)[1]?.split(/\n###? /)[0] ?? '';
  const lines = [...text.matchAll(/```sh\n([\s\S]*?)```/g)].flatMap(([, block]) =>
    (block as string).trim().split('\n'),
  );
  return lines.map((line) => {
    const words = line
      .replace(/ {2,}#.*/, '')
      .trim()
      .split(' ');
    if (words.shift() !== 'quorate')
      throw new Error(`${section}: ${line} is not a quorate command`);
    return words.flatMap((word, index) => {
      const isLeftOut = (candidate: string | undefined): boolean =>
        candidate !== undefined && /^[A-Z:]{2,}$/.test(candidate) && names[candidate] === undefined;
      return isLeftOut(word) || (word.startsWith('--') && isLeftOut(words[index + 1]))
        ? []
        : [names[word] ?? word];
    });
  });
}
