/** A night on which the bookshop loses all its machines. README.md describes the steps. */
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { findObstacle, runInBed } from '../../e2e/installer/bed.js';
import { packBuild } from '../../e2e/installer/package.js';
import { CANNOT_RUN } from '../../runner/checks/part.js';
import { skipWithout } from '../../support/backups/stores.js';
import { install } from '../../support/bookshop/install.js';
import { NO_HTTPS } from '../../support/e2e/https.js';
import { enterMountNamespace } from '../../support/e2e/mounts.js';
import t from '../../support/exact-tap.js';
import { needsPackages } from '../../support/python.js';
import { makeNextBuild } from '../next-build.js';
import { printDiagnosis, printNotifications } from './diagnosis.js';
import { log, logError, Shop } from './shop.js';
import { collectSoftware, NEXT_PACKAGE } from './software.js';
import { type Figures, STEPS } from './steps.js';

/** Prints a column for each step that has ended. */
function printFigures(steps: ReadonlyMap<number, Figures>): void {
  // The step with the most figures gives the rows.
  const names = [...steps.values()]
    .map((figures) => Object.keys(figures))
    .sort((a, b) => b.length - a.length)[0] as (keyof Figures)[];
  const printRow = (name: string, cells: readonly unknown[]): void =>
    log(name.padEnd(42) + cells.map((cell) => `${cell ?? '-'}`.padStart(8)).join(''));

  printRow('step', [...steps.keys()]);
  for (const name of names)
    printRow(
      name,
      [...steps.values()].map((figures) => figures[name]),
    );
}

/** The numbers of the steps to play. Step 4 repeats the restore of step 3, so it needs that step. */
function chooseSteps(): number[] {
  const chosen = (process.env['STEPS'] || '1,2,3,4').split(',').map(Number);
  return chosen.includes(4) ? [...chosen, 3] : chosen;
}

/** The night continues after a step with faults, so that one run shows as much as possible. */
async function playNight(shop: Shop, figuresByStep: Map<number, Figures>): Promise<void> {
  await shop.start();

  for (const [index, { name, play }] of STEPS.entries()) {
    const number = index + 1;
    if (!chooseSteps().includes(number)) continue;

    log(`step ${number} begins`);
    await t.test(`${number}. ${name}`, { timeout: 0 }, async (t) => {
      const { faults, figures } = await play(shop).catch((error) => {
        // tap would squeeze the output of a failed command into the title of an assertion.
        logError(error);
        throw error;
      });
      figuresByStep.set(number, figures);
      t.same(faults, [], 'the verdict finds no fault');
      if (faults.length > 0) await printDiagnosis(shop);
    });
    if (!figuresByStep.has(number)) throw new Error(`step ${number} was not completed`);
  }

  printNotifications(shop);
}

t.setTimeout(0);
const missing =
  findObstacle() ||
  (!existsSync('/usr/lib/postgresql') && 'postgresql is not installed') ||
  NO_HTTPS ||
  skipWithout('minio') ||
  needsPackages('django.tasks', 'gunicorn', 'pip', 'psycopg').skip;
if (missing) {
  console.error(`this machine lacks something that the night needs: ${missing}`);
  process.exit(CANNOT_RUN);
}

// The file runs itself again in a mount namespace, where DISKS_IN names a temporary folder.
enterMountNamespace(import.meta.filename);
const software = join(process.env['DISKS_IN'] as string, 'software');
// The bed runs this file once more, without a network. So the installation must come first.
if (!existsSync(software)) {
  await install();
  collectSoftware(software);
  packBuild(NEXT_PACKAGE, { root: makeNextBuild() });
}

await runInBed(async (bed) => {
  const shop = new Shop(bed, software);
  const figuresByStep = new Map<number, Figures>();
  try {
    await playNight(shop, figuresByStep);
  } catch (error) {
    logError(error);
    await printDiagnosis(shop);
    throw error;
  } finally {
    if (figuresByStep.size > 0) printFigures(figuresByStep);
    await shop.stop();
  }
});
