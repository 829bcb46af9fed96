/** Which of its stored addresses a restarted worker uses. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { clusterDigest } from '../../../src/client/access/fetch-ca.ts';
import { unreachable } from '../../../src/client/transport/response.ts';
import type { ClusterRef } from '../../../src/protocol/cluster-timeline.ts';
import { formatToken } from '../../../src/protocol/token.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import { KnownManagers, type KnownManagersOptions } from '../../../src/worker/known-managers.ts';
import t from '../../support/exact-tap.ts';
import { ManualClock } from '../../support/manual-clock.ts';

const [A, B, C] = ['http://a:7101', 'http://b:7101', 'http://c:7101'] as const;
const OURS = { id: 'ours', timeline: '2.b' };
const OTHER = { id: 'other', timeline: '1.a' };

const directory = mkdtempSync(join(tmpdir(), 'quorate-known-managers-'));
const file = join(directory, 'managers');
t.teardown(() => rmSync(directory, { recursive: true }));

/**
 * A worker that was given A has discovered B and C. Returns the addresses that it uses after a
 * restart with `changes`. `running` has the cluster of each manager that responds.
 */
async function restart(
  running: Record<string, ClusterRef>,
  changes: Partial<KnownManagersOptions> = {},
) {
  const clock = new ManualClock();
  const options: KnownManagersOptions = {
    file,
    given: [A],
    token: null,
    clock,
    logger: silentLogger,
    probe: async (address) => {
      const cluster = running[address];
      if (cluster === undefined) return unreachable(false, 'ECONNREFUSED');
      return { kind: 'ok', response: { cluster, leader: null, term: 1, retryWindowMs: 1 } };
    },
  };
  new KnownManagers(options).save(OURS, [A, B, C]);

  const found: string[] = [];
  const restarted = new KnownManagers({ ...options, ...changes });
  const searched = restarted.search((address) => found.push(address));
  await clock.advance(10_000);
  restarted.stopSearch();
  await searched;
  return found;
}

t.test('the stored managers are used if the given one is dead or has no leader', async (t) => {
  t.same(await restart({ [B]: OURS, [C]: OURS }), [B, C]);
  t.same(await restart({ [A]: OURS, [C]: OURS }), [C]);
});

t.test('a stored address must still belong to the cluster, which may be recovered', async (t) => {
  t.same(await restart({ [B]: OTHER, [C]: { ...OURS, timeline: '3.c' } }), [C]);
  t.same(await restart({ [B]: { ...OURS, timeline: '1.a' } }), []);
});

t.test('the stored managers lose if the operator has chosen another cluster', async (t) => {
  t.same(await restart({ [A]: OTHER, [B]: OURS }), []);
  t.same(await restart({ [A]: { ...OURS, timeline: '3.c' }, [B]: OURS }), []);
  t.same(await restart({ [B]: OURS }, { given: [A, 'http://new:7101'] }), []);

  const withTokenOf = ({ id }: ClusterRef) => ({
    token: formatToken({
      cluster: clusterDigest(id),
      id: 'a'.repeat(8),
      secret: 'b'.repeat(40),
      role: 'worker',
      caFingerprint: null,
    }),
  });
  t.same(await restart({ [B]: OURS }, withTokenOf(OURS)), [B]);
  t.same(await restart({ [B]: OURS }, withTokenOf(OTHER)), []);
});

t.test('a damaged file is ignored', async (t) => {
  const damaged = join(directory, 'damaged');
  writeFileSync(damaged, 'nonsense');
  t.same(await restart({ [B]: OURS }, { file: damaged }), []);
});
