/** A node that fails everything, and the bad inputs and outages that look like one. */
import { type Application, range, type Scenario } from './scenario.ts';

/** Starts workers for videos of ten minutes, and for backups that take as long as their input says. */
function startEncoders(
  { cluster, startWorkers }: Application,
  count: number,
  slots: number,
  fails: (video: number) => boolean = () => false,
) {
  const handlers = {
    async encode(video: number) {
      if (fails(video)) throw new Error('cannot encode');
      await cluster.sleep('10m');
    },
    backup: (duration: string) => cluster.sleep(duration),
  };
  return startWorkers(count, { handlers, capacity: { slots } });
}

/** Starts workers with ten slots, and fills all of those slots with backups. */
async function startFullNodes(
  app: Application,
  count: number,
  duration: string,
  fails?: (video: number) => boolean,
) {
  await startEncoders(app, count, 10, fails);
  await Promise.all(range(10 * count).map(() => app.client.submit('backup', duration)));
  await app.cluster.advance('1m');
}

const submitVideos = ({ client }: Application, count: number, options = {}) =>
  Promise.all(range(count).map((video) => client.submit('encode', video, options)));

const NEEDS_ROOM = { oneSlot: 'the backups would leave no node with room' };
const RUNS_INSTEAD = 'the videos that used to fail now take their turn';

export const scenarios: Scenario[] = [
  ...[
    { slots: 10, seconds: 3610 },
    { slots: 2, seconds: 19_810 },
  ].map(
    ({ slots, seconds }): Scenario => ({
      name: `one of four nodes of ${slots} slots breaks during a backlog of 200 videos`,
      max: { failed: 10, longestSeconds: seconds },
      worse: { before: { longestSeconds: 1800 }, why: RUNS_INSTEAD },
      async run(app) {
        const breaksAt = app.cluster.now() + 900_000;
        await startEncoders(app, 3, slots);
        const submitted = submitVideos(app, 200);
        await app.cluster.advance('2m');

        await startEncoders(app, 1, slots, () => app.cluster.now() > breaksAt);
        await submitted;
        await app.cluster.advance(1000 * seconds);
      },
    }),
  ),
  {
    name: '200 videos meet a broken node while three others are full of backups',
    max: { failed: 10, longestSeconds: 4750 },
    worse: { before: { longestSeconds: 600 }, why: RUNS_INSTEAD },
    async run(app) {
      await startFullNodes(app, 3, '10m');
      await startEncoders(app, 1, 10, () => true);
      await submitVideos(app, 200);
      await app.cluster.advance('80m');
    },
  },
  {
    name: '200 videos with one attempt meet a broken node among four idle ones',
    max: { failed: 170, longestSeconds: 610 },
    under: { oneSlot: { max: { failed: 197 } } },
    worse: {
      before: { failed: 19 },
      why: 'a node is not paused without proof, because the inputs may be bad',
    },
    async run(app) {
      await startEncoders(app, 3, 10);
      await startEncoders(app, 1, 10, () => true);
      await submitVideos(app, 200, { maxAttempts: 1 });
      await app.cluster.advance('15m');
    },
  },
  {
    name: 'a good video behind 100 bad ones, on the only node with room',
    max: { failed: 100, longestSeconds: 1810, goodWaitSeconds: 60, badPendingAfter5m: 100 },
    under: NEEDS_ROOM,
    worse: { before: { badPendingAfter5m: 0 }, why: 'last attempts wait until the node succeeds' },
    async run(app) {
      const { cluster, client } = app;
      const countFailed = async () =>
        (await client.listTasks({ state: 'failed', limit: 100 })).length;

      await startFullNodes(app, 1, '30m', (video) => video < 100);
      await startEncoders(app, 1, 10, (video) => video < 100);
      await submitVideos(app, 100);
      const { id } = await client.submit('encode', 100);

      await cluster.advance('5m');
      const badPendingAfter5m = 100 - (await countFailed());

      await cluster.advance('7m');
      const badPendingAfter12m = 100 - (await countFailed());

      await cluster.advance('20m');
      const { submittedAt, finishedAt } = await client.getTask(id);
      // The encoding itself takes 600 s.
      const goodWaitSeconds = Math.ceil(((finishedAt ?? cluster.now()) - submittedAt) / 1000) - 600;
      return { goodWaitSeconds, badPendingAfter5m, badPendingAfter12m };
    },
  },
  ...[1, 8].map(
    (count): Scenario => ({
      name: `an outage of 2 s hits ${count} of the videos with a deadline, on the only node with room`,
      max: { longestSeconds: 3010, videoSeconds: count === 1 ? 605 : 785 },
      under: NEEDS_ROOM,
      ...(count > 1 && {
        worse: {
          before: { videoSeconds: 603 },
          why: 'their last attempts wait for a tenth of the time that is left',
        },
      }),
      async run(app) {
        const { cluster, client } = app;
        await startFullNodes(app, 1, '50m');

        const now = cluster.now();
        await startEncoders(app, 1, 10, () => cluster.now() < now + 2000);
        const [first] = await submitVideos(app, count, { deadline: now + 1_800_000 });
        await cluster.advance('50m');

        const { finishedAt } = await client.getTask(first?.id as string);
        return { videoSeconds: Math.ceil(((finishedAt ?? cluster.now()) - now) / 1000) };
      },
    }),
  ),
];
