/** When a new cluster version takes effect, and what must not be written before that. */

import {
  findGatedOption,
  nextVersionCommand,
  resetGatedFields,
  type VersionReport,
} from '../../../../src/cluster/commands/cluster-version.ts';
import { NODE_SPEC } from '../../../../src/model/node.ts';
import {
  OLDEST_DATA_VERSION,
  OWN_RELEASE,
  RELEASES,
  VERSIONS,
  type Versions,
} from '../../../../src/model/versions.ts';
import { packageVersion } from '../../../../src/shared/package.ts';
import { Cluster } from '../../../support/cluster/replicas.ts';
import t from '../../../support/exact-tap.ts';

/** An imaginary release, in which `logRetention` and `metrics` need cluster version 10. */
const NEXT: Versions = {
  releases: ['0.12.0', '0.13.0'],
  options: { logRetention: 10 },
  nodeSpecs: { metrics: 10 },
  results: {},
};
const DAY = 86_400_000;
/** For each manager: the version that it supports, null if it has not reported, or 'away'. */
const managers = (...known: (number | null | 'away')[]): VersionReport[] =>
  known.map((report) =>
    report === 'away'
      ? { version: 10, isConnected: false }
      : { version: report, isConnected: true },
  );

t.test(
  'a newer version takes effect a day after all managers support it, if all are reachable',
  async (t) => {
    const nextCommand = (
      version: typeof OLDEST_DATA_VERSION,
      nowMs: number,
      known: (number | null | 'away')[],
    ) => nextVersionCommand(version, managers(...known), NEXT, nowMs, DAY);
    const planned = { ...OLDEST_DATA_VERSION, next: { number: 10, at: DAY + 5 } };

    t.equal(
      nextCommand(OLDEST_DATA_VERSION, 5, [10, 10, 9]),
      null,
      'one manager does not support it',
    );
    t.equal(
      nextCommand(OLDEST_DATA_VERSION, 5, [10, 10, null]),
      null,
      'one manager has not reported yet',
    );
    t.same(nextCommand(OLDEST_DATA_VERSION, 5, [10, 10, 10]), {
      type: 'planVersion',
      next: { number: 10, at: DAY + 5 },
    });

    t.equal(nextCommand(planned, DAY, [10, 10, 10]), null, 'not yet');
    t.equal(
      nextCommand(planned, DAY + 5, [10, 10, 'away']),
      null,
      'an absent manager may return with the previous release',
    );
    t.equal(
      nextCommand(planned, DAY + 5, [10, 10, null]),
      null,
      'a new leader first waits for all others to report',
    );
    t.same(
      nextCommand(planned, 6, [10, 9, 10]),
      { type: 'planVersion', next: null },
      'one manager was downgraded',
    );
    t.same(nextCommand(planned, DAY + 5, [10, 10, 10]), {
      type: 'setVersion',
      number: 10,
      release: '0.13.0',
    });
    t.equal(
      nextCommand({ number: 10, release: '0.13.0', next: null }, 9 * DAY, [10, 10, 10]),
      null,
    );
  },
);

t.test('newer features are not written before their version takes effect', async (t) => {
  const oldest = OLDEST_DATA_VERSION.number;
  const version = oldest + 1;
  const gates = { options: { logRetention: version } };
  t.same(findGatedOption({ logRetention: 5 }, oldest, gates), { option: 'logRetention', version });
  t.equal(
    findGatedOption({ logRetention: 0 }, oldest, gates),
    null,
    'a default value is not written, so it is allowed',
  );
  t.equal(findGatedOption({ priority: 5 }, oldest, gates), null);
  t.equal(findGatedOption({ logRetention: 5 }, version, gates), null);
  const ungated = { options: { logRetention: oldest } };
  t.equal(findGatedOption({ logRetention: 5 }, 0, ungated), null, 'a new cluster has no version');

  const offer = { ...NODE_SPEC, metrics: 'a:1', limits: true };
  t.same(resetGatedFields(NODE_SPEC, offer, NEXT.nodeSpecs, 9), { ...offer, metrics: null });
  t.equal(resetGatedFields(NODE_SPEC, offer, NEXT.nodeSpecs, 10), offer);
});

t.test(
  'the version is part of the state, is changed by a command, and never decreases',
  async (t) => {
    const cluster = new Cluster();
    for (const { state } of [cluster.leader, cluster.follower, cluster.restarted])
      state.version = OLDEST_DATA_VERSION;

    cluster.one({ type: 'planVersion', next: { number: 10, at: 7 } }, 'ok');
    t.same(cluster.state.version, { ...OLDEST_DATA_VERSION, next: { number: 10, at: 7 } });

    cluster.one({ type: 'setVersion', number: 10, release: '0.13.0' }, 'ok');
    cluster.one({ type: 'setVersion', number: 9, release: '0.12.0' }, 'ok');
    cluster.one({ type: 'planVersion', next: { number: 10, at: 9 } }, 'ok');
    for (const { state } of [cluster.leader, cluster.follower, cluster.restarted])
      t.same(state.version, { number: 10, release: '0.13.0', next: null });
  },
);

t.test('every version belongs to a known release, and the last release is this one', async (t) => {
  t.same(
    VERSIONS.releases,
    RELEASES.filter((release) => VERSIONS.releases.includes(release)),
  );
  t.equal(OWN_RELEASE, packageVersion().replace(/^(\d+\.\d+)\..*/, '$1.0'));
});
