/** bench/README.md shows the recorded results, and nothing is recorded that it does not show. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import t from '../support/exact-tap.ts';
import { packageRoot } from '../support/package-root.ts';
import { timeSyncs } from '../support/sync-time.ts';
import {
  describeHardware,
  renderHeadlines,
  renderSection,
  SECTION_NAMES,
  SHOWN_RESULTS,
} from './figures.ts';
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

t.test("the README's figures are those of bench/README.md, and have enough rounds", async (t) => {
  const page = readFileSync(join(packageRoot(), 'README.md'), 'utf8');
  t.equal(page.match(GENERATED)?.length, 1);
  const table = renderHeadlines();
  const section = table === '' ? '' : `\n${table}\n\n`;
  checkFile(
    t,
    'README.md',
    page.replace(GENERATED, (_, marker: string) => marker + section),
  );

  const rows = renderHeadlines(1).split('\n').slice(2);
  t.equal(rows.length, 3);
  for (const row of rows) {
    const figures = row.slice(row.indexOf(' | '));
    t.ok(renderSection('bullmq-rates').includes(figures), row);
  }
  t.equal(renderHeadlines(Number.POSITIVE_INFINITY), '');
});

t.test('each result names a committed revision, and its command', async (t) => {
  for (const name of listResults()) {
    const { revision, release, command } = readResult(name);
    t.match(revision, /^[0-9a-f]{40}$/, name);
    t.match(release, /^\d+\.\d+\.\d+$/, name);
    t.match(command, /^make bench NAME=/, name);
  }
});

t.test('the summary, which is written by hand, names the measured releases', async (t) => {
  const [summary] = readFileSync(join(packageRoot(), 'bench/README.md'), 'utf8').split('\n## ');
  const releases = new Set(listResults().map((name) => readResult(name).release));
  t.same(new Set(summary?.match(/\b\d+\.\d+\.\d+\b/g)), releases, 'rewrite the summary');
});

t.test('the method has the memory and the sync time', async (t) => {
  const machine = { cores: 2, cpu: 'any', node: 'v26.0.0' };
  const recorded = [0.5, 2, 1].map((syncMs) => ({ ...machine, memoryGiB: 7.75, syncMs }));

  t.match(describeHardware(recorded), /7\.8 GiB .* 1\.00 \(0\.500 \.\. 2\.00\) ms/);
  t.equal(timeSyncs().filter((ms) => ms >= 0).length, 200);
});
