/** bench/README.md shows the recorded results, and nothing is recorded that it does not show. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import t from '../support/exact-tap.ts';
import { packageRoot } from '../support/package-root.ts';
import { timeSyncs } from '../support/sync-time.ts';
import { describeHardware, renderSection, SECTION_NAMES, SHOWN_RESULTS } from './figures.ts';
import { checkFile } from './generated.ts';
import { listResults, readResult } from './results.ts';

/** Matches from `<!-- make docs: NAME -->` up to `<!-- end -->`. Captures the marker and NAME. */
const GENERATED = /^(<!-- make docs: ([\w-]+) -->\n)[\s\S]*?(?=^<!-- end -->$)/gm;

t.test('bench/README.md shows each result', async (t) => {
  const sections: string[] = [];
  const page = readFileSync(join(packageRoot(), 'bench/README.md'), 'utf8');
  const text = page.replace(GENERATED, (_, marker: string, name: string) => {
    sections.push(name);
    return `${marker}\n${renderSection(name)}\n\n`;
  });
  checkFile(t, 'bench/README.md', text);

  t.same(sections, SECTION_NAMES);
  t.same(listResults(), SHOWN_RESULTS, 'delete a result that the page does not show');
});

t.test('each result names a committed revision, and its command', async (t) => {
  for (const name of listResults()) {
    const { revision, release, command } = readResult(name);
    t.match(revision, /^[0-9a-f]{40}$/, name);
    t.match(release, /^\d+\.\d+\.\d+$/, name);
    t.match(command, /^make bench NAME=/, name);
  }
});

t.test('the summaries, which are written by hand, name the measured releases', async (t) => {
  const read = (path: string): string => readFileSync(join(packageRoot(), path), 'utf8');
  const releases = new Set(listResults().map((name) => readResult(name).release));

  for (const summary of [
    read('bench/README.md').split('\n## ')[0],
    /^## Speed\n\n.*/m.exec(read('README.md'))?.[0],
  ])
    t.same(new Set(summary?.match(/\b\d+\.\d+\.\d+\b/g)), releases, 'rewrite the summary');
});

t.test('the method has the memory and the sync time', async (t) => {
  const machine = { cores: 2, cpu: 'any', node: 'v26.0.0' };
  const recorded = [0.5, 2, 1].map((syncMs) => ({ ...machine, memoryGiB: 7.75, syncMs }));

  t.match(describeHardware(recorded), /7\.8 GiB .* 1\.00 \(0\.500 \.\. 2\.00\) ms/);
  t.equal(timeSyncs().filter((ms) => ms >= 0).length, 200);
});
