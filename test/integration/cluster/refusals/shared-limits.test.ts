/** Refused values of `limitedBy`. queues.test.ts explains the `Story`. */

import type { Command, CommandOf } from '../../../../src/model/command.ts';
import { VERSION_10 } from '../../../support/cluster/replicas.ts';
import { Story, setQueue } from '../../../support/cluster/story.ts';
import t from '../../../support/exact-tap.ts';
import { VirtualCluster } from '../../../support/manager/virtual-cluster.ts';

const invalid = (problem: string) => ({ code: 'invalidLimiter', problem }) as never;
const OUT_OF_SCOPE = { code: 'outOfScope' } as const;

const withSes = () =>
  new Story().accepts(
    setQueue('ses', { concurrency: 2 }),
    setQueue('other', { concurrency: 2 }),
    setQueue('mail', { limitedBy: 'ses' }),
  );

const replace = (name: string, settings: CommandOf<'upsertQueue'>['settings']) =>
  ({ type: 'upsertQueue', name, settings, merge: false }) as const;

const file = (queues: Record<string, CommandOf<'upsertQueue'>['settings']>): Command => ({
  type: 'applyManifest',
  application: '',
  parts: Object.entries(queues).map(([name, settings]) => replace(name, settings)),
  adopts: [],
  replace: false,
});

t.test('typos, chains and circles are refused', async () => {
  const cluster = withSes().start('a', { queue: 'busy' });

  cluster.refuses(setQueue('news', { limitedBy: 'sse' }), invalid('unknown'));
  cluster.refuses(setQueue('news', { limitedBy: 'busy' }), invalid('unknown'));
  cluster.refuses(setQueue('other', { limitedBy: 'other' }), invalid('self'));
  cluster.refuses(setQueue('news', { limitedBy: 'mail' }), invalid('limiterIsSharer'));
  cluster.refuses(setQueue('ses', { limitedBy: 'mail' }), invalid('limiterIsSharer'));
  cluster.refuses(setQueue('ses', { limitedBy: 'other' }), invalid('hasSharers'));
});

t.test('of two calls that would make a chain together, the second is refused', async () => {
  const first = setQueue('other', { limitedBy: 'ses' });
  const second = setQueue('news', { limitedBy: 'other' });

  withSes().refusesAfter([first], second, invalid('limiterIsSharer'));
  withSes().refusesAfter([second], first, invalid('hasSharers'));
});

t.test('a limiter that is reset keeps its sharers, and can get new ones', async (t) => {
  const cluster = withSes().accepts({ type: 'resetQueue', name: 'ses' });
  cluster.accepts(setQueue('mail', { weight: 2 }), setQueue('news', { limitedBy: 'ses' }));

  cluster.accepts({ type: 'resetQueue', name: 'mail' }, { type: 'resetQueue', name: 'news' });
  t.same([...cluster.state.queues.byName.keys()], ['other']);
});

t.test('a file is judged by its result, whatever the order of its queues', async (t) => {
  const rejected = (problem: string) =>
    ({ code: 'manifestRejected', rejection: invalid(problem) }) as const;
  const cluster = withSes();

  cluster.refuses(
    file({ a: { limitedBy: 'b' }, b: { limitedBy: 'a' } }),
    rejected('limiterIsSharer'),
  );
  cluster.refuses(
    file({ b: { limitedBy: 'ses' }, a: { limitedBy: 'b' } }),
    rejected('limiterIsSharer'),
  );
  cluster.refuses(file({ ses: { limitedBy: 'other' } }), rejected('hasSharers'));

  cluster.accepts(file({ a: { limitedBy: 'b' }, b: {} }));
  cluster.start('running', { queue: 'mail' });
  cluster.accepts(file({ ses: { limitedBy: 'mail' }, mail: { concurrency: 1, limitedBy: null } }));
  t.equal(cluster.state.queues.byName.get('ses')?.limiter?.name, 'mail');
});

t.test("a limited token cannot join, leave or change another team's limit", async () => {
  const cluster = withSes();
  const asTeam = (command: Command): Command => ({ ...command, scope: ['mail*', 'other'] });

  cluster.refuses(asTeam(setQueue('mail-2', { limitedBy: 'ses' })), OUT_OF_SCOPE);
  cluster.refuses(asTeam(setQueue('mail-2', { limitedBy: 'nothing' })), OUT_OF_SCOPE);
  cluster.refuses(asTeam(setQueue('mail', { limitedBy: null })), OUT_OF_SCOPE);
  cluster.refuses(asTeam(setQueue('mail', { limitedBy: 'other' })), OUT_OF_SCOPE);
  cluster.refuses(asTeam(replace('mail', {})), OUT_OF_SCOPE);
  cluster.refuses(asTeam({ type: 'resetQueue', name: 'mail' }), OUT_OF_SCOPE);
  cluster.refuses(asTeam(setQueue('ses', { concurrency: 9 })), OUT_OF_SCOPE);

  cluster.accepts(
    asTeam(setQueue('mail', { concurrency: 1 })),
    asTeam(replace('mail', { limitedBy: 'ses' })),
    asTeam(setQueue('mail-2', { limitedBy: 'other' })),
    asTeam({ type: 'resetQueue', name: 'mail-2' }),
  );
});

t.test('limitedBy waits for the end of the upgrade', async (t) => {
  const sim = await VirtualCluster.open({ version: VERSION_10 });
  const set = (id: string, body: object) =>
    sim.wait(sim.call(sim.leader, 'updateQueue', { params: { id }, body }));
  await set('ses', { concurrency: 1, limitedBy: null });
  await t.rejects(set('mail', { limitedBy: 'ses' }), { code: 'upgradeUnfinished' });

  await sim.wait(sim.call(sim.leader, 'finishUpgrade', {}));
  t.equal((await set('mail', { limitedBy: 'ses' })).settings.limitedBy, 'ses');
});
