/** A night on which the bookshop loses all its machines. README.md describes the steps. */
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { skipWithout } from '../backups/stores.js';
import { makeNextBuild } from '../chaos/next-build.js';
import { CANNOT_RUN } from '../checks/part.js';
import { NO_HTTPS } from '../e2e/https.js';
import { enterMountNamespace } from '../e2e/mounts.js';
import t from '../exact-tap.js';
import { findObstacle, runInBed } from '../machines/bed.js';
import { packBuild } from '../machines/package.js';
import { needsPackages } from '../support/python.js';
import { install } from '../week/install.js';
import { log, Shop } from './shop.js';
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

/** Prints what helps to understand a step that could not be completed. */
async function printState(shop: Shop): Promise<void> {
  log(await shop.run('quorate status; quorate services; quorate volumes').catch(String));
  for (const machine of Object.values(shop.machines ?? {}).filter(({ isRunning }) => isRunning))
    log(await machine.run("journalctl -u 'quorate-*' -u docker -n 40"));
}

async function playNight(shop: Shop): Promise<void> {
  await shop.start();

  const chosen = (process.env['STEPS'] || '1,2,3').split(',').map(Number);
  const figures = new Map<number, Figures>();
  for (const [index, { name, play }] of STEPS.entries()) {
    const number = index + 1;
    if (!chosen.includes(number)) continue;
    await t.test(`${number}. ${name}`, { timeout: 0 }, async (t) => {
      figures.set(number, await play(t, shop));
    });
    if (!figures.has(number)) throw new Error(`step ${number} was not completed`);
  }

  for (const { text } of shop.messages) log(text);
  printFigures(figures);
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
  try {
    await playNight(shop);
  } catch (error) {
    await printState(shop);
    throw error;
  } finally {
    await shop.stop();
  }
});
