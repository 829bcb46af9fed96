/**
 * What each trouble does. The operator follows the README, and repeats a command that has failed.
 * Nothing else is repaired.
 */
import { appendFileSync, cpSync, symlinkSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { sleep, systemClock } from '../../../src/shared/clock.ts';
import { getScript } from '../../support/bookshop/readme.ts';
import { OUTAGE_MS, READERS, type TroubleName } from './plan.ts';
import { poll, type Site } from './site.ts';

export interface Context {
  readonly site: Site;
  readonly seed: number;
  /** Chooses by the seed. */
  choose<T>(forms: readonly T[]): T;
  note(text: string): void;
  /** Runs each line until it succeeds, or fails with output that matches `expected`. */
  operate(script: string, expected?: RegExp): Promise<void>;
}

/** Before it goes down, the payment API still charges for this long, but responds with errors. */
const FAILING_MS = 2000;
const STATUS_INTERVAL_MS = 10_000;
const VICTIMS = ['--node n2', '--node n3', '--handlers order.js', '--handlers quorate.django'];

const toMigration = (operation: string): string => `from django.db import migrations, models

class Migration(migrations.Migration):
    dependencies = [("bookshop", "0001_initial")]
    operations = [migrations.${operation}]
`;

/** Installs a copy of a release under a new name, with the same packages. Returns its Python package. */
function copyRelease(from: string, to: string): string {
  const [source, target] = [`/srv/bookshop/${from}`, `/srv/bookshop/${to}`];
  const shared = ['node_modules', '.venv'];
  cpSync(source, target, { recursive: true, filter: (path) => !shared.includes(basename(path)) });
  for (const name of shared) symlinkSync(join(source, name), join(target, name));
  appendFileSync(join(target, 'bookshop/templates/order.html'), `<!-- release ${to} -->\n`);
  return join(target, 'bookshop');
}

const getDeployScript = (release: string): string =>
  getScript('Deploy a release').replace(/RELEASE=\d+/, `RELEASE=${release}`);

/** When a trouble's function resolves, the trouble has ended. */
export const CAUSES: Record<TroubleName, (context: Context) => Promise<void>> = {
  async deploy({ site, seed, operate }) {
    const release = `${seed}-good`;
    const folder = copyRelease(site.release, release);
    writeFileSync(
      join(folder, 'migrations/0002_note.py'),
      toMigration('AddField("order", "note", models.TextField(null=True))'),
    );
    // Without the migration, each order of this release would fail.
    appendFileSync(
      join(folder, 'models.py'),
      'Order.add_to_class("note", models.TextField(null=True))\n',
    );

    await operate(getDeployScript(release));
    site.release = release;
    await poll('the new page', async () => (await site.browse('/')).body.includes(release));
  },

  async 'broken deploy'({ site, seed, choose, note, operate }) {
    const release = `${seed}-broken`;
    const folder = copyRelease(site.release, release);
    const file = choose(['wsgi.py', 'migrations/0003_broken.py']);
    note(`${file} is broken`);
    writeFileSync(join(folder, file), 'import misspelt\n');
    await operate(getDeployScript(release), /rolled back/);
  },

  'password rotation': ({ operate }) => operate(getScript('Rotate the password')),

  'database restart': ({ operate }) => operate('quorate services restart bookshop.db'),

  async 'payment outage'({ site }) {
    site.payments.state = 'failing';
    await sleep(systemClock, FAILING_MS);
    site.payments.state = 'down';
    const timer = setInterval(() => void site.recordStatus(), STATUS_INTERVAL_MS);
    await sleep(systemClock, OUTAGE_MS);
    clearInterval(timer);
    site.payments.state = 'up';
  },

  async newsletter({ site, note, operate }) {
    await operate(getScript('Send a newsletter'));

    const arrivals = site.mailServer.getArrivals('Newsletter 1');
    let longest = 0;
    // Only a standstill is a hang, because a slow machine needs long for all of them.
    while (arrivals.size < READERS) {
      const before = arrivals.size;
      await sleep(systemClock, 1000);
      await poll(
        `more than ${before} mails of the newsletter`,
        async () => arrivals.size > before || arrivals.size === READERS,
      );
      void site.cluster.client.queues.get('default').then(
        ({ backlog }) => {
          longest = Math.max(longest, backlog);
        },
        () => {},
      );
    }
    note(`up to ${longest} mails have waited`);
  },

  async 'killed worker'({ site, choose, note }) {
    const victim = choose(VICTIMS);
    note(`the worker with ${victim}`);
    await poll(`a worker with ${victim}`, async () => site.cluster.kill(victim));
  },

  async 'killed leader'({ site: { cluster }, note }) {
    await poll('a leader', async () => {
      const { managers } = await cluster.client.cluster.get();
      const leader = managers.find(({ role }) => role === 'leader')?.name;
      if (leader !== undefined) note(leader);
      return leader !== undefined && cluster.kill(`manager --name ${leader}`);
    });
  },

  reboot: ({ site }) => site.cluster.reboot(),
};
