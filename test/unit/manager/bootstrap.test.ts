/**
 * Founding a cluster, while three managers start, are cut off and return with empty disks in any
 * order.
 */
import fc from 'fast-check';
import t from 'tap';
import { intentToJoin } from '../../../src/manager/bootstrap/join-intent.js';
import type { CallPort } from '../../../src/protocol/transport.js';
import { systemRandom } from '../../../src/random.js';
import {
  type Answer,
  decide,
  type Decision,
  type Own,
} from '../../../src/manager/bootstrap/decide.js';

const NAMES = ['m1', 'm2', 'm3'];
const blank = (follows: string | null = null, expects = NAMES): Answer => ({
  state: 'blank',
  follows,
  expects,
});
const silent: Answer = { state: 'silent', why: 'no answer' };
const member = (clusterId = 'c'): Answer => ({ state: 'member', clusterId });
const own = (name: string, more: Partial<Own> = {}): Own => ({
  name,
  expects: NAMES,
  follows: null,
  requestedCluster: null,
  ...more,
});
const ask = (who: Own, ...answers: [string, Answer][]): Decision => decide(who, new Map(answers));

t.test(
  'the manager with the smallest name founds the cluster, once all others have durably agreed',
  async (t) => {
    t.match(ask(own('m1'), ['m2', blank()], ['m3', blank('m1')]), {
      do: 'wait',
      text: /^m2 must first record/,
    });
    t.same(ask(own('m2'), ['m1', blank()], ['m3', blank()]), { do: 'follow', founder: 'm1' });
    t.match(ask(own('m2', { follows: 'm1' }), ['m1', blank()], ['m3', blank()]), {
      do: 'wait',
      text: /m1 will found/,
    });
    t.same(ask(own('m1'), ['m2', blank('m1')], ['m3', blank('m1')]), { do: 'found' });
    t.same(ask(own('m1', { expects: ['m1'] })), { do: 'found' }, 'alone');
  },
);

t.test(
  'no cluster is founded while some manager may remember an existing one (trap A59)',
  async (t) => {
    t.match(ask(own('m1'), ['m2', blank('m1')], ['m3', silent]), {
      do: 'wait',
      text: /^m3 must answer.*may already exist/,
    });
    t.same(ask(own('m1'), ['m2', blank('m1')], ['m3', member()]), { do: 'join', through: 'm3' });
    t.same(ask(own('m1'), ['m2', silent], ['m3', member()]), { do: 'join', through: 'm3' });
    t.match(ask(own('m1'), ['m2', member('a')], ['m3', member('b')]), {
      do: 'wait',
      text: /different clusters \(a, b\)/,
    });
    t.match(ask(own('m1', { requestedCluster: 'c' }), ['m2', blank('m1')], ['m3', blank('m1')]), {
      do: 'wait',
      text: /asked this manager for cluster c/,
    });
    t.match(ask(own('m1'), ['m2', blank('m1', ['m1', 'm2'])], ['m3', blank('m1')]), {
      do: 'wait',
      text: /m2 was started with --expect m1,m2.*same list/,
    });
  },
);

t.test(
  "a disk prepared to join stores every manager's address, in case the one it asked is gone when it starts",
  async (t) => {
    const answers: Record<string, object> = {
      getManager: { name: 'm1', clusterId: 'c' },
      listManagers: { managers: [{ api: 'http://m1' }, { api: 'http://m2' }] },
    };
    const call = {
      call: async (_address: string, route: string) =>
        answers[route] === undefined
          ? { kind: 'unreachable', sent: false, reason: 'gone' }
          : { kind: 'ok', answer: answers[route] },
    } as unknown as CallPort;
    t.match(await intentToJoin(call, 'http://m1', false, systemRandom), {
      joins: { clusterId: 'c', addresses: ['http://m1', 'http://m2'] },
      witness: false,
    });
    delete answers['listManagers'];
    t.same(
      (await intentToJoin(call, 'http://m1', true, systemRandom)).joins,
      { clusterId: 'c', addresses: ['http://m1'] },
      'without a leader there is no list',
    );
    Object.assign(answers, { getManager: { name: 'm1', clusterId: null } });
    await t.rejects(intentToJoin(call, 'http://m1', false, systemRandom), { code: 'notFounded' });
  },
);

t.test(
  'no order of probes, crashes and wiped disks founds a second cluster after one has accepted work',
  async (t) => {
    const step = fc.record({
      who: fc.nat(2),
      what: fc.constantFrom('look', 'look', 'look', 'stop', 'start', 'empty'),
    });
    fc.assert(
      fc.property(fc.array(step, { maxLength: 120 }), (steps) => {
        const disks = NAMES.map((name) => ({
          name,
          up: true,
          follows: null as string | null,
          cluster: null as string | null,
        }));
        let founded = 0;
        /** Clusters that had three members at once, and so may have accepted work. */
        const open = new Set<string>();
        for (const { who, what } of steps) {
          const disk = disks[who] as (typeof disks)[number];
          if (what === 'stop') disk.up = false;
          else if (what === 'start') disk.up = true;
          else if (what === 'empty') {
            // Wiping a majority would lose the cluster, so only one disk is wiped at a time.
            if (disks.some((other) => other !== disk && other.cluster !== null) || open.size === 0)
              Object.assign(disk, { follows: null, cluster: null });
          } else if (disk.up && disk.cluster === null) {
            const answers = disks
              .filter((other) => other !== disk)
              .map((other): [string, Answer] => [
                other.name,
                !other.up
                  ? silent
                  : other.cluster === null
                    ? blank(other.follows)
                    : member(other.cluster),
              ]);
            const decision = decide(own(disk.name, { follows: disk.follows }), new Map(answers));
            if (decision.do === 'follow') disk.follows = decision.founder;
            else if (decision.do === 'join')
              disk.cluster = disks.find(({ name }) => name === decision.through)?.cluster ?? null;
            else if (decision.do === 'found') {
              if (open.size > 0) throw new Error(`${disk.name} founds beside ${[...open]}`);
              founded += 1;
              disk.cluster = `c${founded}`;
            }
          }
          const [first] = disks;
          if (first?.cluster != null && disks.every(({ cluster }) => cluster === first.cluster))
            open.add(first.cluster);
        }
      }),
      { numRuns: 2000 },
    );
    t.pass('2,000 histories');
  },
);
