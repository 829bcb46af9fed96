/** The pages show the recorded results, and nothing is recorded that they do not show. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import t from '../support/exact-tap.js';
import { packageRoot } from '../support/package-root.js';
import { FIGURE_NAMES, renderFigures } from './figures.js';
import { checkFile } from './generated.js';
import { isRecorded, listResults, type ResultName, readResult } from './results.js';
import { drawSpeedChart } from './speed-chart.js';

/** Matches from `<!-- make docs: NAME -->` up to `<!-- end -->`. Captures the marker and NAME. */
const GENERATED = /^(<!-- make docs: ([\w-]+) -->\n)[\s\S]*?(?=^<!-- end -->$)/gm;

const recorded = FIGURE_NAMES.filter(isRecorded);

t.test('the chart of README.md shows the committed results', async (t) => {
  checkFile(t, 'docs/images/speed.svg', drawSpeedChart());
});

t.test('bench/README.md has a table for each result', async (t) => {
  const shown: ResultName[] = [];
  const page = readFileSync(join(packageRoot(), 'bench/README.md'), 'utf8');
  const text = page.replace(GENERATED, (_, marker: string, name: ResultName) => {
    shown.push(name);
    return `${marker}\n${renderFigures(name, 'results')}\n\n`;
  });
  checkFile(t, 'bench/README.md', text);

  const vague = FIGURE_NAMES.filter((name) => /baseline|the base\b/.test(renderFigures(name, '')));
  t.same(vague, [], 'each table names the release that it compares with');
  t.same(shown.sort(), FIGURE_NAMES);
  t.same(listResults(), recorded, 'delete a result that no page shows');
});

t.test('each result names a committed revision', async (t) => {
  for (const name of recorded) t.match(readResult(name).revision, /^[0-9a-f]{40}$/, name);
  for (const name of recorded) t.match(readResult(name).release, /^\d+\.\d+\.\d+$/, name);
});
