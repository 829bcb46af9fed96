/**
 * Epochs never repeat or go back, however often a cluster is restored or recovered.
 *
 * An epoch is the number of an attempt. The simulated cluster itself fails a test if an epoch
 * repeats. `story` gives each test a cluster with one manager, m1, in virtual time. `startRecorder`
 * starts a worker with the handlers `echo`, `fail` and `hang`, and returns the growing list of
 * their inputs.
 */
import { chooseStart } from '../../../src/manager/bootstrap/timeline-counters.ts';
import t from '../../support/exact-tap.ts';
import { exclusiveProgram } from '../tasks/programs.ts';
import { type SimBackup, TimelineCluster } from './cluster.ts';
import { startRecorder, story } from './story.ts';

t.setTimeout(0);

const FIRST_SEED = Number(process.env['FIRST_SEED'] ?? 1);
const SEEDS = Number(process.env['TIMELINE_SEEDS'] ?? 4);

/** Before each step, three tasks are waiting. After each step, they must all run. */
const SEQUENCES = [
  'save a, restore a, restore a',
  'save a, save b, restore b, restore a',
  'save a, recover, recover, restore a',
  'save a, restore a, save b, restore b, restore b, restore a',
  'save a, restore a, recover, save b, restore a, restore b',
];

async function finishAll(cluster: TimelineCluster): Promise<void> {
  await cluster.client.cluster.resume();
  await cluster.until('the end of all tasks', () => cluster.replica.state.tasks.size === 0);
}

/** Plays one of `SEQUENCES`, and returns how many tasks the worker has run. */
async function playSequence(cluster: TimelineCluster, sequence: string): Promise<number> {
  const inputs = await startRecorder(cluster);
  const backups = new Map<string | undefined, SimBackup>();

  for (const step of sequence.split(', ')) {
    await cluster.client.cluster.pause();
    for (const input of [1, 2, 3]) await cluster.client.submit('echo', input);

    const [action, name] = step.split(' ');
    if (action === 'save') backups.set(name, await cluster.backUp());
    else if (action === 'restore') await cluster.restore(backups.get(name) as SimBackup);
    else await cluster.recover();

    await finishAll(cluster);
  }
  return inputs.length;
}

for (const sequence of SEQUENCES)
  t.test(
    `a surviving worker runs every task under a new epoch: ${sequence}`,
    story(async (t, cluster) => {
      t.equal(await playSequence(cluster, sequence), 3 * sequence.split(', ').length);
      // A restore derives the next epoch from the date, which is in 2055 here.
      t.match(String(cluster.replica.state.epoch), /^\d{15}$/);
    }),
  );

t.test(
  'a surviving worker runs its tasks even if a restore repeats epochs',
  story(async (t, cluster) => {
    // This also makes a restore keep the counters of its backup.
    cluster.checksEpochs = false;
    t.equal(await playSequence(cluster, 'save a, restore a, restore a'), 9);
  }),
);

t.test('under a wrong clock, epochs rise above the backup and keep within 15 digits', async (t) => {
  const saved = chooseStart(0, Date.parse('2030-01-01'));
  for (const date of ['1970-01-01', '2029-01-01', '2056-01-01', '2300-01-01']) {
    const first = chooseStart(saved, Date.parse(date));
    const second = chooseStart(saved, Date.parse(date) + 60_000);

    // A restore skips 2 ** 40 epochs, which the old cluster may have used since the backup.
    t.ok(Number.isInteger(first) && first >= saved + 2 ** 40 && first < 1e15, date);
    // Epochs advance by 1,000 for each millisecond of the clock.
    t.ok(second > first + 1e7, `${date}: a second restore begins above the first`);
  }
});

/** Backups and faults strike at random, while handlers and exclusive programs are running. */
async function playRandomly(cluster: TimelineCluster): Promise<void> {
  const { client, random, network } = cluster;
  const nodes = ['w1', 'w2', 'w3'];
  for (const node of nodes)
    await cluster.startWorker({ work: (ms) => cluster.advance(ms as number) }, node);
  const backups = [await cluster.backUp()];

  for (let round = 0; round < 9; round++) {
    for (let count = random.between(1, 12); count > 0; count--)
      await client.submit('work', random.pick([0, 0, 300, 5000]), { maxAttempts: 3 });
    const unique = { key: 'lock', onConflict: 'ignore' } as const;
    await client.submit({ ...exclusiveProgram('lock', 4000, 5000), unique, maxAttempts: 3 });

    if (random.chance(0.7)) backups.push(await cluster.backUp());
    await cluster.advance(random.pick([0, 100, 3000]));

    // This worker can miss a whole timeline.
    network.heal();
    if (random.chance(0.3)) network.cutBoth('m1', random.pick(nodes));

    const fault = round % 3 === 0 ? 'restore' : random.pick(['restore', 'recover', 'restart']);
    if (fault === 'restore') await cluster.restore(random.pick(backups));
    else if (fault === 'recover') await cluster.recover();
    else await cluster.restart();

    if (random.chance(0.8)) await client.cluster.resume();
    await cluster.advance(random.pick([0, 2000, 9000]));
  }

  network.heal();
  await finishAll(cluster);
}

t.test('workers survive any series of restores, recoveries and restarts', async (t) => {
  for (let seed = FIRST_SEED; seed < FIRST_SEED + SEEDS; seed++) {
    const cluster = new TimelineCluster({ seed });
    await t.resolves(cluster.run(playRandomly), `seed ${seed}`);
    t.equal(cluster.replica.state.counts.failed, 0, `seed ${seed}: no task has failed`);
  }
});
