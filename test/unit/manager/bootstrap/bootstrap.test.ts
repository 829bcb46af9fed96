/**
 * Bootstrapping a cluster, while three managers start, are cut off and return with empty disks in
 * any order.
 *
 * A manager with an empty disk probes its peers, and decides to `wait`, to `join` their cluster, to
 * `bootstrap` a new cluster, or to `follow`: to record on its disk which peer is the
 * `bootstrapper`.
 */
import * as fc from 'fast-check';
import {
  type BootstrapDecision,
  decideBootstrap,
  type LocalState,
  type PeerState,
} from '../../../../src/manager/bootstrap/decide.ts';
import { createJoinIntent } from '../../../../src/manager/bootstrap/join-intent.ts';
import type { Transport } from '../../../../src/protocol/transport.ts';
import { systemRandom } from '../../../../src/shared/random.ts';
import t from '../../../support/exact-tap.ts';

const NAMES = ['m1', 'm2', 'm3'];
/** A peer that belongs to no cluster, and may have agreed on a bootstrapper. */
const blank = (bootstrapper: string | null = null, initialCluster = NAMES): PeerState => ({
  state: 'empty',
  bootstrapper,
  initialCluster,
});
const silent: PeerState = { state: 'unreachable' };
const member = (clusterId = 'c'): PeerState => ({ state: 'member', clusterId });
const own = (name: string, more: Partial<LocalState> = {}): LocalState => ({
  name,
  initialCluster: NAMES,
  bootstrapper: null,
  requestedCluster: null,
  ...more,
});

/** What a manager decides, given its own state and what its peers have responded. */
const decide = (local: LocalState, ...responses: [string, PeerState][]): BootstrapDecision =>
  decideBootstrap(local, new Map(responses));

t.test(
  'the manager with the smallest name bootstraps the cluster, once all others have durably agreed',
  async (t) => {
    t.match(decide(own('m1'), ['m2', blank()], ['m3', blank('m1')]), {
      action: 'wait',
      text: /^m2 must first record/,
    });
    t.same(decide(own('m2'), ['m1', blank()], ['m3', blank()]), {
      action: 'follow',
      seed: 'm1',
    });
    t.match(decide(own('m2', { bootstrapper: 'm1' }), ['m1', blank()], ['m3', blank()]), {
      action: 'wait',
      text: /m1 will bootstrap/,
    });
    t.same(decide(own('m1'), ['m2', blank('m1')], ['m3', blank('m1')]), {
      action: 'bootstrap',
    });
    t.same(decide(own('m1', { initialCluster: ['m1'] })), { action: 'bootstrap' }, 'alone');
  },
);

t.test('a manager says so if two addresses have been swapped', async (t) => {
  const other = (respondsAs: string): PeerState => ({ state: 'unreachable', respondsAs });

  t.match(decide(own('m1'), ['m2', other('m3')], ['m3', other('m2')]), {
    action: 'wait',
    text: /^m3 responds at the address of m2: correct --initial-cluster/,
  });
});

t.test('no cluster is bootstrapped while some manager may remember an existing one', async (t) => {
  t.match(decide(own('m1'), ['m2', blank('m1')], ['m3', silent]), {
    action: 'wait',
    text: /^m3 must respond.*may already exist/,
  });
  t.same(decide(own('m1'), ['m2', blank('m1')], ['m3', member()]), {
    action: 'join',
    via: 'm3',
  });
  t.same(decide(own('m1'), ['m2', silent], ['m3', member()]), { action: 'join', via: 'm3' });
  t.match(decide(own('m1'), ['m2', member('a')], ['m3', member('b')]), {
    action: 'wait',
    text: /different clusters \(a, b\)/,
  });
  t.match(decide(own('m1', { requestedCluster: 'c' }), ['m2', blank('m1')], ['m3', blank('m1')]), {
    action: 'wait',
    text: /asked this manager for cluster c/,
  });
  t.match(decide(own('m1'), ['m2', blank('m1', ['m1', 'm2'])], ['m3', blank('m1')]), {
    action: 'wait',
    text: /m2 was started with --initial-cluster m1,m2.*same list/,
  });
});

t.test(
  "a disk prepared to join stores every manager's address, in case the one it asked is gone when it starts",
  async (t) => {
    const responses: Record<string, object> = {
      getManager: { name: 'm1', clusterId: 'c', version: '0.15.0' },
      listManagers: { managers: [{ api: 'http://m1' }, { api: 'http://m2' }] },
    };
    const transport = {
      call: async (_address: string, route: string) =>
        responses[route] === undefined
          ? { kind: 'unreachable', sent: false, reason: 'gone' }
          : { kind: 'ok', response: responses[route] },
    } as unknown as Transport;

    t.match(await createJoinIntent(transport, 'http://m1', systemRandom), {
      joinTarget: { clusterId: 'c', addresses: ['http://m1', 'http://m2'] },
    });

    delete responses['listManagers'];
    t.same(
      (await createJoinIntent(transport, 'http://m1', systemRandom)).joinTarget,
      { clusterId: 'c', addresses: ['http://m1'] },
      'without a leader there is no list',
    );

    Object.assign(responses, { getManager: { name: 'm1', clusterId: null } });
    await t.rejects(createJoinIntent(transport, 'http://m1', systemRandom), {
      code: 'notBootstrapped',
    });
  },
);

t.test(
  'no order of probes, crashes and wiped disks bootstraps a second cluster after one has accepted work',
  async (t) => {
    const operation = fc.record({
      who: fc.nat(2),
      what: fc.constantFrom('probe', 'probe', 'probe', 'stop', 'start', 'wipe'),
    });

    await fc.assert(
      fc.property(fc.array(operation, { maxLength: 120 }), (operations) => {
        const disks = NAMES.map((name) => ({
          name,
          up: true,
          bootstrapper: null as string | null,
          cluster: null as string | null,
        }));
        let bootstrapped = 0;
        /** Clusters that had three members at once, and so may have accepted work. */
        const workingClusters = new Set<string>();
        const probe = (disk: (typeof disks)[number]): PeerState => {
          if (!disk.up) return silent;
          return disk.cluster === null ? blank(disk.bootstrapper) : member(disk.cluster);
        };

        for (const { who, what } of operations) {
          const disk = disks[who] as (typeof disks)[number];
          if (what === 'stop') disk.up = false;
          else if (what === 'start') disk.up = true;
          else if (what === 'wipe') {
            // Once a cluster has accepted work, its last disk is never wiped.
            const hasOtherMember = disks.some((other) => other !== disk && other.cluster !== null);
            if (hasOtherMember || workingClusters.size === 0)
              Object.assign(disk, { bootstrapper: null, cluster: null });
          } else if (disk.up && disk.cluster === null) {
            // A running manager without a cluster probes its peers, and acts on its decision.
            const responses = disks
              .filter((other) => other !== disk)
              .map((other): [string, PeerState] => [other.name, probe(other)]);
            const decision = decideBootstrap(
              own(disk.name, { bootstrapper: disk.bootstrapper }),
              new Map(responses),
            );

            if (decision.action === 'follow') disk.bootstrapper = decision.seed;
            else if (decision.action === 'join')
              disk.cluster = disks.find(({ name }) => name === decision.via)?.cluster ?? null;
            else if (decision.action === 'bootstrap') {
              if (workingClusters.size > 0)
                throw new Error(`${disk.name} bootstraps beside ${[...workingClusters]}`);
              bootstrapped += 1;
              disk.cluster = `c${bootstrapped}`;
            }
          }

          const [first] = disks;
          if (first?.cluster != null && disks.every(({ cluster }) => cluster === first.cluster))
            workingClusters.add(first.cluster);
        }
      }),
      { numRuns: 2000 },
    );
    t.pass('2,000 histories');
  },
);
