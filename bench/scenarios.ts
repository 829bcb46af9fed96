/**
 * Prints what users see in the scenarios of ordinary use (test/integration/scenarios), beside
 * another build. Time is virtual, so the machine's speed does not matter.
 *
 *   node bench/scenarios.ts [--base CLONE] [--only PART_OF_A_NAME] [--loads]
 */
import { resolve } from 'node:path';
import { parseArgs } from 'node:util';
import {
  type Figures,
  getBound,
  listUnderLoad,
  loadScenarios,
  playScenario,
} from '../test/integration/scenarios/scenario.ts';
import { packageRoot } from '../test/support/package-root.ts';
import { printTable } from '../test/support/report.ts';

const { values } = parseArgs({
  options: {
    base: { type: 'string' },
    only: { type: 'string', default: '' },
    loads: { type: 'boolean' },
  },
});

const rows: string[][] = [];
const notes: string[] = [];
const scenarios = await loadScenarios();
for (const scenario of values.loads ? scenarios.flatMap(listUnderLoad) : scenarios) {
  const { name, worse } = scenario;
  if (!name.includes(values.only)) continue;

  const ours = await playScenario(packageRoot(), scenario);
  let base: Figures = {};
  try {
    if (values.base !== undefined) base = await playScenario(resolve(values.base), scenario);
  } catch (error) {
    notes.push(`Does not run on the other build: ${name}. ${error}`);
  }

  const column = (cell: (figure: string, value: number) => string | number) =>
    Object.entries(ours)
      .map((entry) => cell(...entry))
      .join('\n');
  rows.push([
    name.replace(/(.{30,45}) /g, '$1\n'),
    column((figure) => figure),
    column((figure) => base[figure] ?? '-'),
    column((figure, value) => (value > (base[figure] ?? value) ? `${value} (worse)` : value)),
    column((figure) => getBound(scenario, figure)),
  ]);
  if (worse !== undefined)
    notes.push(`Worse than before: ${name}. It had ${JSON.stringify(worse.before)}: ${worse.why}`);
}

printTable(`${rows.length} scenarios`, ['scenario', 'figure', 'base', 'this build', 'max'], rows);
for (const note of notes) process.stdout.write(`${note}\n`);
