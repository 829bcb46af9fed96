/**
 * A night on which the bookshop loses all its machines, while visitors place four orders a second.
 * It takes about half an hour. `STEPS=1,3` chooses steps, and step 4 also plays step 3.
 *
 * 1. Routine work sends no message. The operator tests a restore of the database on the database's
 *    own node. That test must pass, while the live database keeps running and no order is refused.
 *    The operator then deploys a release of the shop, upgrades every machine with `quorate cluster
 *    apply` to a later release, and restarts Docker with live restore. When no alert is left, the
 *    check waits for a heartbeat that comes at least 90 s later. No message may have arrived by
 *    then. Traefik's container must still be the same, and no order may be lost.
 * 2. The database's machine dies. A message about the database must arrive within three minutes.
 *    The one command of the bookshop's README must bring the shop back on the other node. The
 *    operator then replaces the dead machine, and the end of every problem must be announced.
 * 3. All machines are destroyed, and the heartbeat stops. The operator gets three machines with new
 *    addresses, and a computer that has only SSH access, the store's credentials, the recovery key,
 *    and cluster.yaml with the two files that it names. The operator types the commands of the
 *    guide, and adds `--yes` in place of answering the question. The heartbeat and the backups must
 *    work again afterwards.
 * 4. The new machines are destroyed too. The operator restores the cluster's backup from step 3 a
 *    second time, with `--backup ID`, on three more machines. That backup knows nothing of the
 *    first restore. The database must nevertheless come from the newest dump, which the first
 *    restored cluster has made.
 *
 * After steps 2 to 4, the database must have every order that was acknowledged before its last
 * backup began, unless an earlier step has lost that order. After steps 3 and 4, the first order
 * must get a higher epoch than an order just before the loss. No card may ever be charged twice.
 *
 * The check does not wait for the hourly backups. It asks for a backup of the database about five
 * seconds before each loss, so the number of lost orders says nothing about a real shop, which can
 * lose up to an hour of orders. In step 2 the database is older than the cluster's state, and in
 * steps 3 and 4 it is newer.
 *
 * The check rebuilds `.out/next-build` when it starts, so do not run it beside another
 * check that uses that folder.
 *
 * The machines have no internet, so the check stands in for three things:
 *
 * - Debian's packages. prepare.sh runs, but its `apt-get` only starts Docker. The programs come
 *   from this computer (`software.ts`).
 * - The shop's release. It is built once by the README, and copied to each node. After a real loss,
 *   the operator must repeat the README's section "Install a release" on each new node, which takes
 *   additional commands and time.
 * - The registry and DNS. The check loads a stand-in for Traefik's image, which has the real
 *   program. It also changes the domain's record for the visitors and for Pebble, which issues the
 *   certificates.
 *
 * The check creates the database's volume on the third machine. If the database shared the second
 * machine with Traefik, one command would not be enough in step 2.
 */
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { findObstacle, runInBed } from '../../e2e/installer/bed.ts';
import { packBuild } from '../../e2e/installer/package.ts';
import { CANNOT_RUN } from '../../runner/checks/part.ts';
import { skipWithout } from '../../support/backups/stores.ts';
import { install } from '../../support/bookshop/install.ts';
import { NO_HTTPS } from '../../support/e2e/https.ts';
import { enterMountNamespace } from '../../support/e2e/mounts.ts';
import t from '../../support/exact-tap.ts';
import { needsPackages } from '../../support/python.ts';
import { makeNextBuild } from '../next-build.ts';
import { printDiagnosis, printNotifications } from './diagnosis.ts';
import { log, logError, Shop } from './shop.ts';
import { collectSoftware, NEXT_PACKAGE } from './software.ts';
import { type Figures, STEPS } from './steps.ts';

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
