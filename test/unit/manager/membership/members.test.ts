/**
 * The members of the cluster: how the leader reconciles the membership, and which requests it
 * rejects.
 *
 * Raft's configuration has the voters, the learners, and the *address book* of all managers.
 * `reconcile` returns the next membership, or null for no change. A request such as `remove('m3')`
 * is a function of the configuration and the managers' health. It returns a `target` membership,
 * `done` if nothing needs to change, or `rejected`.
 */

import type { Configuration, TargetMembership } from '../../../../raft/entry.ts';
import { type LogIndex, type ServerId, serverId } from '../../../../raft/ids.ts';
import type { RaftStatus } from '../../../../raft/index.ts';
import { plainConfiguration } from '../../../../raft/membership.ts';
import { startDiscovery } from '../../../../src/manager/bootstrap/discovery.ts';
import {
  type AddressBook,
  encodeAddressBook,
  type ManagerEntry,
  parseAddressBook,
  wasRemoved,
} from '../../../../src/manager/membership/address-book.ts';
import { Members } from '../../../../src/manager/membership/known-managers.ts';
import { reconcile } from '../../../../src/manager/membership/reconcile.ts';
import {
  checkOkToStop,
  createAddressBook,
  type JoinRequest,
  join,
  type MembershipDecision,
  move,
  moveDisconnected,
  type ProbedHealth,
  remove,
  setVotes,
} from '../../../../src/manager/membership/requests.ts';
import { Membership } from '../../../../src/manager/replica/leader/membership.ts';
import { compareTimelines, parseTimeline } from '../../../../src/protocol/cluster-timeline.ts';
import t from '../../../support/exact-tap.ts';
import { memoryLogger } from '../../../support/manager/process-helpers.ts';
import { ManualClock } from '../../../support/manual-clock.ts';

const TIMELINE = { number: 1, nonce: 'a' };
/** How long a manager must be silent before a new disk may take its name. */
const REPLACE_AFTER_MS = 60_000;

const ids = (...numbers: number[]): ServerId[] => numbers.map(serverId);

/** A request to join. The `key` identifies the manager's disk. */
const request = (name: string, more: Partial<JoinRequest> = {}): JoinRequest => ({
  name,
  key: `key-${name}`,
  peer: `${name}:7201`,
  api: `http://${name}:7101`,
  labels: {},
  ...more,
});

const entry = (id: number, more: Partial<ManagerEntry> = {}): ManagerEntry => ({
  id: serverId(id),
  ...request(`m${id}`),
  votes: true,
  // The id of the manager whose place this one takes, or 0 for none.
  replaces: 0,
  ...more,
});

const book = (managers: ManagerEntry[], more: Partial<AddressBook> = {}): AddressBook => ({
  timeline: TIMELINE,
  nextId: serverId(Math.max(...managers.map(({ id }) => id)) + 1),
  // A new cluster accepts no work until it has this many voters, and then resets the number.
  minVoters: 0,
  managers,
  ...more,
});

const configuration = (
  voters: number[],
  addressBook: AddressBook,
  more: Partial<Configuration> = {},
): Configuration => ({
  ...plainConfiguration(ids(...voters)),
  book: encodeAddressBook(addressBook),
  ...more,
});

/**
 * All managers are up, except those in `away`, which have been silent for `silentMs`. All have
 * caught up, except those in `behind`.
 */
const health = ({
  away = [] as number[],
  silentMs = 100_000,
  behind = [] as number[],
} = {}): ProbedHealth => ({
  isReachable: (server) => !away.includes(server),
  isCaughtUp: (server) => !away.includes(server) && !behind.includes(server),
  silentMs: (server) => (away.includes(server) ? silentMs : 0),
  connectedMs: (server) => (away.includes(server) ? 0 : 90_000),
  leader: serverId(1),
  areLinked: () => true,
});

const targetOf = (decision: MembershipDecision): TargetMembership => {
  if (decision.code !== 'target') throw new Error(JSON.stringify(decision));
  return decision.target;
};

t.test(
  'the number of voters is odd: the second manager stays a learner until there is a third',
  async (t) => {
    const two = book([entry(1), entry(2)]);
    t.equal(reconcile(configuration([1], two, { learners: ids(2) }), health()), null);

    const three = book([entry(1), entry(2), entry(3)], { minVoters: 3 });
    t.match(
      reconcile(configuration([1], three, { learners: ids(2, 3) }), health()),
      { voters: [1, 2, 3], learners: [] },
      'both at once',
    );
    t.equal(
      reconcile(configuration([1], three, { learners: ids(2, 3) }), health({ away: [3] })),
      null,
      'not while one of them is down',
    );

    const opened = reconcile(configuration([1, 2, 3], three), health());
    t.equal(
      parseAddressBook({ book: opened?.book ?? '' }).minVoters,
      0,
      'with three voters the cluster accepts work',
    );

    const four = book([entry(1), entry(2), entry(3), entry(4)]);
    t.equal(reconcile(configuration([1, 2, 3], four, { learners: ids(4) }), health()), null);

    const six = book([1, 2, 3, 4, 5, 6].map((id) => entry(id)));
    t.match(
      reconcile(configuration([1, 2, 3], six, { learners: ids(4, 5, 6) }), health()),
      { voters: [1, 2, 3, 4, 5], learners: [6] },
      'five at most',
    );

    const left = book([entry(1), entry(2), entry(4)]);
    t.match(
      reconcile(configuration([1, 2], left, { learners: ids(4) }), health()),
      { voters: [1, 2, 4] },
      'after a removal a learner makes the number odd again',
    );

    const demoted = book([entry(1), entry(2), entry(3, { votes: false })]);
    t.equal(
      reconcile(configuration([1], demoted, { learners: ids(2, 3) }), health()),
      null,
      'a demoted manager is not promoted',
    );

    t.equal(
      reconcile(configuration([1, 2, 3], three, { outgoing: ids(1) }), health()),
      null,
      'no change is proposed while the configuration is joint',
    );
  },
);

t.test('a promotion never adds a sixth voter, or a disk that is being replaced', async (t) => {
  const promoted = entry(6, { isPromoted: true });
  const six = book([...[1, 2, 3, 4].map((id) => entry(id)), entry(5, { votes: false }), promoted]);
  const waiting = configuration([1, 2, 3, 4], six, { learners: ids(5, 6) });
  t.match(setVotes('m5', true)(waiting, health()), { code: 'rejected', reason: 'invalidRequest' });
  t.match(setVotes('m6', true)(waiting, health({ away: [6] })), { code: 'done' }, 'a repeat');

  const full = book([...[1, 2, 3, 4, 5].map((id) => entry(id)), promoted]);
  t.equal(reconcile(configuration([1, 2, 3, 4, 5], full, { learners: ids(6) }), health()), null);

  const successor = entry(7, { name: 'm6', replaces: serverId(6) });
  const replacing = book([entry(1), entry(2), promoted, successor]);
  const swap = reconcile(configuration([1, 2, 6], replacing, { learners: ids(7) }), health());
  t.same(swap?.voters, [1, 2, 7]);

  const demotedByOldLeader = book([entry(1), { ...promoted, votes: false }]);
  t.equal(reconcile(configuration([1], demotedByOldLeader, { learners: ids(6) }), health()), null);
});

t.test('a new disk replaces its predecessor, which is then removed', async (t) => {
  const replacing = book([
    entry(1),
    entry(2),
    entry(3),
    entry(4, { name: 'm3', replaces: serverId(3) }),
  ]);

  const swap = reconcile(
    configuration([1, 2, 3], replacing, { learners: ids(4) }),
    health({ away: [3] }),
  );
  t.match(swap, { voters: [1, 2, 4], learners: [3] });
  t.equal(
    reconcile(configuration([1, 2, 3], replacing, { learners: ids(4) }), health({ away: [3, 4] })),
    null,
    'not while the new disk is down',
  );

  const done = reconcile(
    configuration([1, 2, 4], replacing, { learners: ids(3) }),
    health({ away: [3] }),
  );
  t.match(done, { voters: [1, 2, 4], learners: [] });
  const after = parseAddressBook({ book: done?.book ?? '' });
  t.same(
    after.managers.map(({ id, replaces }) => [id, replaces]),
    [
      [1, 0],
      [2, 0],
      [4, 0],
    ],
  );
  t.ok(wasRemoved(after, serverId(3)));
  t.notOk(wasRemoved(after, serverId(5)), 'an unknown server does not count as removed');
});

t.test(
  'a joining disk gets one new id, and can take over a name only from a silent manager',
  async (t) => {
    const three = book([entry(1), entry(2), entry(3)]);
    const current = configuration([1, 2, 3], three);

    const joined = targetOf(join(request('m4'), REPLACE_AFTER_MS)(current, health()));
    t.match(joined, { voters: [1, 2, 3], learners: [4] });

    const next = { ...current, learners: ids(4), book: joined.book as string };
    t.match(
      join(request('m4'), REPLACE_AFTER_MS)(next, health()),
      { code: 'done', manager: { id: 4 } },
      'a repeated request returns the same server',
    );

    const without = {
      ...next,
      learners: [],
      book: targetOf(remove('m4')(next, health())).book as string,
    };
    t.match(
      join(request('m5'), REPLACE_AFTER_MS)(without, health()),
      { manager: { id: 5 } },
      'the id of a server that was removed is never used again',
    );

    // Neither the name nor the address of a live manager can be taken.
    t.match(join(request('m4', { key: 'other' }), REPLACE_AFTER_MS)(next, health()), {
      code: 'rejected',
      reason: 'nameConflict',
      text: /m4 is alive at http:\/\/m4:7101, connected for 90 s/,
      isTemporary: false,
    });
    t.match(join(request('m5', { peer: 'm2:7201' }), 0)(current, health()), {
      code: 'rejected',
      reason: 'addressConflict',
      text: /m2/,
    });

    // m3 returns with a new disk.
    const fresh = request('m3', { key: 'new disk' });
    t.match(join(fresh, REPLACE_AFTER_MS)(current, health({ away: [3], silentMs: 20_000 })), {
      code: 'rejected',
      reason: 'nameConflict',
      text: /unreachable for 20 s; in 40 s/,
      isTemporary: true,
    });
    t.match(join(fresh, REPLACE_AFTER_MS)(current, health({ away: [3] })), {
      code: 'target',
      manager: { id: 4, replaces: 3 },
      target: { voters: [1, 2, 3], learners: [4] },
    });
    t.match(
      join(fresh, REPLACE_AFTER_MS)(current, health({ away: [2, 3] })),
      { code: 'rejected', reason: 'quorumAtRisk', isTemporary: true },
      'never when too few voters are left to agree',
    );

    const busy = book([
      entry(1),
      entry(2),
      entry(3),
      entry(4, { name: 'm2', replaces: serverId(2) }),
    ]);
    t.match(
      join(fresh, REPLACE_AFTER_MS)(
        configuration([1, 2, 3], busy, { learners: ids(4) }),
        health({ away: [3] }),
      ),
      { code: 'rejected', reason: 'membershipChangeInProgress' },
      'one at a time',
    );
  },
);

t.test('expected managers get their ids before they join', async (t) => {
  const places = ['m1', 'm2', 'm3'].map((name) => ({
    name,
    peer: `${name}:7201`,
    api: `http://${name}:7101`,
  }));
  const first = createAddressBook(TIMELINE, request('m1'), places);
  t.match(first, {
    nextId: 4,
    minVoters: 3,
    managers: [{ id: 1 }, { id: 2, key: '' }, { id: 3, key: '' }],
  });

  const bootstrapped = configuration([1], first);
  t.match(join(request('m3'), REPLACE_AFTER_MS)(bootstrapped, health()), {
    code: 'target',
    manager: { id: 3, replaces: 0 },
    target: { voters: [1], learners: [3] },
  });
  t.match(join(request('m9'), REPLACE_AFTER_MS)(bootstrapped, health()), { manager: { id: 4 } });

  for (const alone of [[], places.slice(0, 1)])
    t.equal(
      createAddressBook(TIMELINE, request('m1'), alone).minVoters,
      0,
      'a single manager accepts work at once',
    );
});

t.test(
  'requests that would lose the quorum are rejected, with advice on what to do first',
  async (t) => {
    const current = configuration([1, 2, 3], book([entry(1), entry(2), entry(3)]));

    t.match(remove('m3')(current, health({ away: [3] })), {
      code: 'target',
      target: { voters: [1, 2], learners: [] },
    });
    t.match(remove('m3')(current, health({ away: [2] })), {
      code: 'rejected',
      reason: 'quorumAtRisk',
      text: /1 can be reached and have caught up, but 2 are needed; m2 cannot be reached. Start/,
    });
    t.match(
      remove('m3')(current, health({ behind: [2] })),
      { code: 'rejected', reason: 'quorumAtRisk' },
      'a manager that is still copying the state does not count',
    );
    t.match(remove('m9')(current, health()), {
      code: 'rejected',
      reason: 'managerNotFound',
      text: /the cluster has m1, m2, m3/,
    });
    t.match(remove('m1')(configuration([1], book([entry(1)])), health()), {
      code: 'rejected',
      reason: 'quorumAtRisk',
      text: /the only voter/,
    });

    // `setVotes` demotes with false, and promotes with true.
    t.match(setVotes('m2', false)(current, health()), {
      code: 'target',
      target: { voters: [1, 3], learners: [2] },
    });
    t.match(setVotes('m2', true)(current, health()), { code: 'done' });
    t.match(setVotes('m2', false)(current, health({ away: [3] })), {
      code: 'rejected',
      reason: 'quorumAtRisk',
    });

    // A connected manager reports its own new addresses.
    t.match(move(serverId(2), { peer: 'b:1', api: 'http://b:2' })(current, health()), {
      code: 'target',
      manager: { peer: 'b:1' },
      target: { voters: [1, 2, 3] },
    });
    t.match(move(serverId(2), { peer: 'm3:7201', api: 'http://b:2' })(current, health()), {
      code: 'rejected',
      reason: 'addressConflict',
    });

    // An address is free if its holder is dead, or has reported another address.
    const ofM3 = { peer: 'm3:7201', api: 'http://m3:7101' };
    const swapped = new Map([[serverId(3), { peer: 'm2:7201', api: 'http://m2:7101' }]]);
    t.match(move(serverId(2), ofM3)(current, health({ away: [3] })), { code: 'target' });
    t.match(move(serverId(2), ofM3, swapped)(current, health()), { code: 'target' });

    // An operator may set the addresses only of a manager that is disconnected.
    const away = { peer: 'b:1', api: 'http://b:2' };
    t.match(moveDisconnected('m2', away)(current, health({ away: [2] })), {
      code: 'target',
      manager: { peer: 'b:1' },
    });
    t.match(moveDisconnected('m2', away)(current, health()), {
      code: 'rejected',
      reason: 'invalidRequest',
      text: /reports its own addresses.*http:\/\/m2:7101.*--advertise/,
    });
    t.match(moveDisconnected('m9', away)(current, health()), {
      code: 'rejected',
      reason: 'managerNotFound',
    });

    // `checkOkToStop` returns null if the manager may stop.
    t.equal(checkOkToStop(current, 'm1', health()), null);
    t.match(
      checkOkToStop(current, 'm1', health({ behind: [3] })),
      { reason: 'quorumAtRisk', isTemporary: true },
      'm3 is back, and has not caught up',
    );
    t.match(checkOkToStop(current, 'm1', health({ away: [2] })), {
      reason: 'quorumAtRisk',
      text: /only 1 of 3 voters can be reached and have caught up, but 2 are needed/,
    });
    t.equal(
      checkOkToStop(current, 'm2', health({ away: [2] })),
      null,
      'a manager that is already down does not affect the quorum',
    );
    t.match(checkOkToStop({ ...current, outgoing: ids(1) }, 'm1', health()), {
      reason: 'membershipChangeInProgress',
    });
  },
);

t.test('timelines are parsed and compared', async (t) => {
  // A timeline, written `NUMBER.NONCE`, is the history of a cluster since its last restore or
  // recovery.
  t.same(parseTimeline('2.abc'), { number: 2, nonce: 'abc' });
  for (const text of ['', '2', '2.', 'x.y', '2.a b']) t.equal(parseTimeline(text), null, text);

  // The result describes the second timeline. A `stranger` was begun independently.
  t.equal(compareTimelines(TIMELINE, TIMELINE), 'same');
  t.equal(compareTimelines({ number: 2, nonce: 'b' }, TIMELINE), 'older');
  t.equal(compareTimelines(TIMELINE, { number: 2, nonce: 'b' }), 'newer');
  t.equal(compareTimelines(TIMELINE, { number: 1, nonce: 'b' }), 'stranger');
});

t.test(
  'a manager that has moved is known by both addresses until the address book has the new one',
  async (t) => {
    const text = encodeAddressBook(book([entry(1), entry(2)]));
    const directory = new Members({ index: 1 as LogIndex, text }, () => {});
    const [id] = ids(2) as [ServerId];
    const moved = { peer: 'm2:9999', api: 'http://m2:9998' };
    const addressToTry = (): string | undefined => directory.getAddresses(id)?.peer;

    directory.learnAddresses(id, moved);
    t.equal(addressToTry(), 'm2:9999');

    // A connection to the old address may fail after the manager has announced the new one.
    directory.noteUnreachable(id);
    t.equal(addressToTry(), 'm2:7201');
    t.match([...directory.moved], [[id, moved]], 'the leader still records the move');

    directory.noteUnreachable(id);
    t.equal(addressToTry(), 'm2:9999');

    directory.learn({
      index: 2 as LogIndex,
      text: encodeAddressBook(book([entry(1), entry(2, moved)])),
    });
    t.equal(directory.moved.size, 0);
    t.equal(addressToTry(), 'm2:9999');
  },
);

t.test('the leader logs once that it refuses the new address of a manager', async (t) => {
  const current = configuration([1, 2, 3], book([entry(1), entry(2), entry(3)]));
  const members = new Members({ index: 1 as LogIndex, text: current.book }, () => {});
  const status = { configuration: current, configurationIndex: 1, commit: 1, progress: [] };
  const clock = new ManualClock();
  const logger = memoryLogger();
  const membership = new Membership({
    self: serverId(1),
    clock,
    logger,
    members,
    status: () => status as unknown as RaftStatus,
    committedConfiguration: () => current,
    step: () => {
      throw new Error('nothing may be proposed');
    },
    requestTick: () => {},
    transport: { silentMs: () => 0, connectedMs: () => 1000 },
    hasDiverged: () => false,
  });

  members.learnAddresses(serverId(2), { peer: 'm2:7201', api: 'http://m3:7101' });
  for (let round = 0; round < 3; round++) {
    membership.tick();
    clock.jump(1000);
  }
  t.equal(logger.lines.length, 1);
  t.match(logger.lines[0], { level: 'warn', message: /manager m2 cannot be recorded: m3 already/ });
});

t.test('two managers that have swapped their addresses are found without any hint', async (t) => {
  const text = encodeAddressBook(book([entry(1), entry(2), entry(3)]));
  const members = new Members({ index: 1 as LogIndex, text }, () => {});
  const getManager = async (address: string) => ({
    kind: 'ok',
    response: {
      ...request(new URL(address).hostname),
      clusterId: 'ours',
      serverId: address === entry(2).api ? 3 : 2,
    },
  });

  const clock = new ManualClock();
  const stop = startDiscovery({
    hints: [],
    ownAddress: entry(1).api,
    clusterId: 'ours',
    members,
    silentMs: (id) => (id === serverId(1) ? 0 : 5000),
    transport: { call: getManager } as never,
    clock,
  });
  await clock.advance(1500);
  stop();

  const addresses = ids(2, 3).map((id) => members.getAddresses(id)?.peer);
  t.same(addresses, ['m3:7201', 'm2:7201']);
});

t.test('a new disk keeps the address that its manager has taken from a dead manager', async (t) => {
  const ofM3 = { peer: 'm3:7201', api: 'http://m3:7101' };
  const managers = [entry(1), entry(2, ofM3), entry(3), entry(4), entry(5)];
  const current = configuration([1, 2, 3, 4, 5], book(managers));

  const fresh = request('m2', { key: 'new disk', ...ofM3 });
  t.match(join(fresh, REPLACE_AFTER_MS)(current, health({ away: [2, 3] })), { code: 'target' });
});
