/** Each change of leader is counted and logged with its reason. Uses virtual time. */
import { serverId } from '../../../../../raft/ids.ts';
import { RecentDurations } from '../../../../../src/manager/replica/recent-durations.ts';
import t from '../../../../support/exact-tap.ts';
import {
  VirtualCluster,
  type VirtualClusterOptions,
  type VirtualManager,
} from '../../../../support/manager/virtual-cluster.ts';
import { ManualClock } from '../../../../support/manual-clock.ts';

const CAMPAIGNS = 'this manager campaigns to become the leader';
const STEPS_DOWN = 'this manager is no longer the leader';

/** The counts that are not zero, such as `stepDowns transfer 1`. */
const countsOf = ({ replica }: VirtualManager): string[] =>
  Object.entries(replica.leaderChanges).flatMap(([name, counts]) =>
    Object.entries(counts).flatMap(([reason, count]) =>
      count === 0 ? [] : [`${name} ${reason} ${count}`],
    ),
  );

/** Three managers with a settled leader, `old`. */
async function open(options: VirtualClusterOptions = {}) {
  const sim = await VirtualCluster.open({ managers: 3, ...options });
  await sim.elapse(1500);
  const old = sim.leader;

  const before = new Map(sim.managers.map((manager) => [manager, countsOf(manager)]));
  /** The counts that have changed since the first election. */
  const newCounts = (manager: VirtualManager) =>
    countsOf(manager).filter((line) => !before.get(manager)?.includes(line));

  sim.logged.length = 0;
  /** The fields of each log line of this manager that has this message. */
  const lines = ({ id }: VirtualManager, message: string) =>
    sim.logged
      .filter((line) => line.id === id && line.message === message)
      .map(({ fields }) => fields as Record<string, never>);

  /** Waits for the change. Returns the counts and logged reasons of both leaders. */
  const waitForChange = async () => {
    await sim.until(() => ![null, old].includes(sim.leading), 'another leads', 60_000);
    await sim.elapse(200);
    return {
      old: [...newCounts(old), ...lines(old, STEPS_DOWN).map(({ reason }) => reason)],
      next: [
        ...newCounts(sim.leader),
        ...[CAMPAIGNS, 'this manager is the leader'].flatMap((message) =>
          lines(sim.leader, message).map(({ reason }) => reason),
        ),
      ],
    };
  };

  return { sim, old, lines, newCounts, waitForChange };
}

type Scene = Awaited<ReturnType<typeof open>>;

/** What `waitForChange` returns for the old leader: its counter, and the reason in its log. */
const steppedDown = (reason: string) => [`stepDowns ${reason} 1`, reason];

/** What `waitForChange` returns for the new leader: two counters, and the reasons in two log lines. */
const won = (reason: string) => [
  `campaigns ${reason} 1`,
  `electionsWon ${reason} 1`,
  reason,
  reason,
];

t.test('the first leader was elected for the reason startup', async (t) => {
  for (const managers of [1, 3])
    t.strictSame(countsOf((await VirtualCluster.open({ managers })).leader), [
      'campaigns startup 1',
      'electionsWon startup 1',
    ]);
});

const HANDOVERS: [reason: string, cause: (scene: Scene) => unknown][] = [
  [
    'transfer',
    ({ sim, old }) =>
      sim.call(old, 'transferLeadership', { params: { id: sim.followers[0]?.config.name } }),
  ],
  ['shutdown', ({ old }) => old.replica.stop()],
  ...(['removeManager', 'demoteManager'] as const).map((route): (typeof HANDOVERS)[number] => [
    'removal',
    ({ sim, old }) => sim.call(old, route, { params: { id: old.config.name } }).catch(() => {}),
  ]),
  ['diskFull', ({ old }) => Object.assign(old, { freeBytes: 1e6 })],
];

for (const [reason, cause] of HANDOVERS)
  t.test(`a handover for the reason ${reason}`, async (t) => {
    const scene = await open();
    cause(scene);
    t.strictSame(await scene.waitForChange(), { old: steppedDown(reason), next: won('transfer') });
  });

t.test('a leader without a successor steps down when it stops', async (t) => {
  const { sim, old, newCounts } = await open({ managers: 1 });
  await sim.wait(old.replica.stop());
  t.strictSame(newCounts(old), ['stepDowns shutdown 1']);
});

t.test('a partition: the lost quorum, and one campaign however long it lasts', async (t) => {
  const { sim, old, lines, newCounts, waitForChange } = await open();
  const others = sim.followers.map(({ config }) => config.name);

  for (const name of others) sim.network.cutBoth(old.config.name, name);
  t.strictSame((await waitForChange()).next, won('electionTimeout'));

  await sim.elapse(10_000);
  t.strictSame(newCounts(old), ['campaigns steppedDown 1', 'stepDowns quorumLost 1']);

  // The log shows a silence of about one election timeout, and rules out a local cause.
  const [campaign] = lines(sim.leader, CAMPAIGNS);
  t.equal(campaign?.lastLeader, old.config.name);
  t.ok(Number(campaign?.leaderSilentMs) >= 450 && Number(campaign?.leaderSilentMs) <= 1100);
  t.ok(Number(campaign?.eventLoopDelayMs) < 50 && Number(campaign?.diskWriteMs) < 50);

  const [stepDown] = lines(old, STEPS_DOWN);
  for (const name of others) t.ok(Number(stepDown?.silentMs?.[name]) >= 450);
});

t.test('a leader whose event loop stalled says so', async (t) => {
  const { sim, old, lines, newCounts, waitForChange } = await open();

  old.process.pause();
  t.strictSame(await waitForChange(), { old: [], next: won('electionTimeout') });

  old.process.resume();
  await sim.elapse(200);
  t.strictSame(newCounts(old), ['stepDowns higherTerm 1']);
  t.ok(Number(lines(old, STEPS_DOWN)[0]?.eventLoopDelayMs) >= 500);
});

t.test('a leader whose disk hangs says so', async (t) => {
  let hungId = 0;
  const { sim, old, lines, waitForChange } = await open({
    writeMs: (id) => (id === hungId ? 60_000 : 1),
  });

  hungId = old.id;
  sim.submit(old).catch(() => {});

  t.strictSame(await waitForChange(), {
    old: steppedDown('diskStalled'),
    next: won('electionTimeout'),
  });

  // The leader has waited about 5 s for its disk.
  t.ok(Number(lines(old, STEPS_DOWN)[0]?.diskWriteMs) >= 4900);
});

for (const reason of ['connectionLost', 'connectionRefused'])
  t.test(`a dead leader: ${reason}`, async (t) => {
    const { sim, old, waitForChange } = await open();

    sim.crash(old);
    await sim.elapse(5);

    // The simulated network has no connections, so play what TCP would report: a connection that
    // has been down for 5 ms, and in the second case also a closed port.
    for (const link of sim.network.links.values()) {
      link.silentMs = () => 5;
      if (reason === 'connectionRefused') link.refuse(serverId(old.id));
    }

    t.strictSame(await waitForChange(), { old: [], next: won(reason) });
  });

t.test('a long duration is remembered for 5 s, and then the next longest', async (t) => {
  const clock = new ManualClock();
  const durations = new RecentDurations(clock);
  for (const ms of [900, 10, 300, 20]) {
    durations.start();
    await clock.advance(ms);
    durations.end();
  }

  // The durations have ended at 900, 910, 1,210 and 1,230 ms. Look at 6,030, 6,220 and 6,320 ms.
  const seen = [durations.longestMs];
  for (const ms of [4800, 190, 100]) {
    await clock.advance(ms);
    seen.push(durations.longestMs);
  }

  t.strictSame(seen, [900, 300, 20, 0]);
});
