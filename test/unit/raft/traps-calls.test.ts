/**
 * Faults that real systems had (docs/internals/raft-traps.md), by number: reads, and misuse of the
 * core by its caller.
 *
 * A `Solo` is one Raft core, by default server 1 of three, whose peers and disk the test plays.
 * Calls such as `append`, `accept` and `askVote` hand it a peer's message, `take` removes and
 * returns what it has sent, and `persist` completes its writes. `log` and `terms` list the term of
 * each entry. `Solo.leading` has won an election and appended a noop, which is entry 1 of an empty
 * log.
 *
 * A read has the id `context`. The leader grants it when a majority has answered a numbered `round`
 * of heartbeats that began after the read.
 */

import {
  type Configuration,
  createEffects,
  type Entry,
  encodeConfiguration,
  MESSAGE_TYPES,
  Raft,
} from '../../../raft/index.ts';
import { cloneRaft } from '../../simulation/model-check/clone.ts';
import { getNumbers } from '../../simulation/model-check/core.ts';
import t from '../../support/exact-tap.ts';
import {
  entry,
  getText,
  ix,
  Network,
  OPTIONS,
  Prng,
  sid,
  text,
  tm,
} from '../../support/raft/network.ts';
import { initOf, Solo } from '../../support/raft/solo.ts';

t.test('A44 no read is granted before the first commit of the term', (t) => {
  const solo = Solo.leading({ instantDisk: true }, { noopAcknowledged: false });
  solo.step({ type: 'read', context: 1 });
  t.same(solo.take('heartbeat'), []);

  solo.tick(OPTIONS.heartbeatTicks);
  for (const heartbeat of solo.take('heartbeat'))
    solo.receive(heartbeat.to, { type: 'heartbeatResponse', term: 1, round: heartbeat.round });
  t.same(solo.reads, []);

  solo.accept({ from: 2, matchIndex: 1 });
  const [heartbeat] = solo.take('heartbeat', 2);
  t.ok(heartbeat, 'now a round begins for it');

  const last = solo.take('heartbeat', 3)[0]?.round ?? heartbeat?.round ?? 0;
  solo.receive(3, {
    type: 'heartbeatResponse',
    term: 1,
    round: Math.max(last, heartbeat?.round ?? 0),
  });
  t.same(solo.reads, [{ context: 1, granted: true, index: 1 }]);
  t.end();
});

t.test(
  'A45 a read that reuses a context is a new read, and an old round does not grant it',
  (t) => {
    const solo = Solo.leading({ instantDisk: true });
    solo.step({ type: 'read', context: 7 });
    const first = solo.take('heartbeat', 2)[0]?.round ?? 0;

    // Nobody answers the round. An acknowledgement keeps the leader in office while the read
    // expires.
    solo.tick(OPTIONS.electionTicks - 1);
    solo.accept({ from: 2, matchIndex: 1 });
    solo.tick(1);
    t.match(solo.reads, [{ context: 7, granted: false }], 'the first try timed out');

    solo.step({ type: 'propose', commands: [text('newer')] });
    solo.accept({ from: 3, matchIndex: 2 });
    solo.step({ type: 'read', context: 7 });
    solo.receive(2, { type: 'heartbeatResponse', term: 1, round: first });
    t.equal(solo.reads.length, 1, 'the late answer is for the first try');

    const second = solo.take('heartbeat', 2).pop()?.round ?? 0;
    t.ok(second > first);
    solo.receive(2, { type: 'heartbeatResponse', term: 1, round: second });
    t.match(solo.reads[1], { context: 7, granted: true, index: 2 });

    t.match(
      solo.receive(2, { type: 'heartbeatResponse', term: 1, round: second + 1 }),
      { code: 'ignored' },
      'a round that was never started',
    );
    t.end();
  },
);

t.test('A45 an answer to a read from before a crash matches no forwarded read', (t) => {
  const forwardRead = (seed: number): { solo: Solo; context: number } => {
    const solo = new Solo({ seed, instantDisk: true, term: 1, log: [1] });
    solo.heartbeat({ from: 2, term: 1, commit: 1 });
    solo.step({ type: 'read', context: 1 });
    return { solo, context: solo.take('readIndexRequest')[0]?.context ?? 0 };
  };

  // The two seeds stand for the same server before and after a crash.
  const before = forwardRead(1);
  const after = forwardRead(2);
  t.not(before.context, after.context);

  t.match(
    after.solo.receive(2, {
      type: 'readIndexResponse',
      term: 1,
      context: before.context,
      granted: true,
      index: 1,
    }),
    { code: 'ignored' },
  );
  t.same(after.solo.reads, []);

  after.solo.receive(2, {
    type: 'readIndexResponse',
    term: 1,
    context: after.context,
    granted: true,
    index: 1,
  });
  t.match(after.solo.reads, [{ granted: true }]);
  t.end();
});

t.test('concurrent reads share one round, and one request to the leader', (t) => {
  const solo = Solo.leading({ instantDisk: false });
  // `raft.step` leaves the effects in the core until `drain`, so the reads arrive together.
  for (let i = 0; i < 9; i += 1) solo.raft.step({ type: 'read', context: i });
  solo.drain();
  t.equal(solo.take('heartbeat').length, 2);

  const follower = new Solo({ instantDisk: true });
  follower.heartbeat({ from: 2, term: 1 });
  follower.sent.length = 0;
  for (let i = 0; i < 9; i += 1) follower.raft.step({ type: 'read', context: i });
  follower.drain();

  const [request] = follower.take('readIndexRequest');
  follower.receive(2, {
    type: 'readIndexResponse',
    term: 1,
    context: request?.context,
    granted: true,
    index: 0,
  });
  t.same(
    follower.reads.map((read) => read.context),
    [0, 1, 2, 3, 4, 5, 6, 7, 8],
  );
  t.end();
});

t.test('A50 a burst of ticks acts like any other ticks: nothing depends on real time', (t) => {
  const solo = Solo.leading({ instantDisk: true });
  for (let i = 0; i < 200; i += 1) {
    solo.tick();
    for (const heartbeat of solo.take('heartbeat'))
      solo.receive(heartbeat.to, { type: 'heartbeatResponse', term: 1, round: heartbeat.round });
  }
  t.equal(solo.role, 'leader');
  t.end();
});

t.test('A51 the core never mutates its inputs, or values that it has returned', (t) => {
  const network = new Network({ count: 3, options: { maxTailBytes: 200 } });
  const leader = network.elect();
  // Any later write to a frozen object throws.
  const deepFreeze = (value: unknown): void => {
    if (
      typeof value !== 'object' ||
      value === null ||
      ArrayBuffer.isView(value) ||
      Object.isFrozen(value)
    )
      return;
    Object.freeze(value);
    for (const inner of Object.values(value)) deepFreeze(inner);
  };

  for (let i = 0; i < 60; i += 1) {
    network.propose(leader.id, `command ${i}`);
    for (const message of network.wire) deepFreeze(message);
    for (const server of network.servers)
      for (const write of server.pendingWrites) deepFreeze(write);
    network.settle();
    if (i % 20 === 19) network.tick(3);
  }

  const command = text('owned');
  network.step(leader.id, { type: 'propose', commands: [command] });
  network.settle();
  t.equal(getText(command), 'owned');
  t.ok(leader.machine[leader.machine.length - 1]?.endsWith('owned'));
  t.end();
});

t.test('A52 a re-entrant call is refused with a specific error', (t) => {
  const solo = new Solo();

  // The core calls `push` while it drains, and this `push` calls the core again.
  const send = Object.assign([], { push: () => solo.raft.step({ type: 'tick' }) });
  solo.raft.step({ type: 'campaign' });

  t.throws(() => solo.raft.drain({ ...createEffects(), send }), {
    message: /from within its own call/,
  });
  t.throws(
    () => solo.raft.step({ type: 'tick' }),
    { message: /after a call has thrown/ },
    'the core is unusable afterwards',
  );
  t.end();
});

t.test(
  'A53 the same events give the same effects, byte for byte, and a clone behaves identically and independently',
  (t) => {
    /**
     * Runs 500 seeded events, and returns the states of all cores after each, encoded as numbers.
     */
    const trace = ({ clones }: { clones: boolean }): number[] => {
      const numbers: number[] = [];
      const network = new Network({
        count: 3,
        seed: 53,
        lazyDisk: true,
        options: { maxTailBytes: 300 },
      });
      const random = new Prng(53);

      for (let i = 0; i < 500; i += 1) {
        const id = 1 + random.below(3);
        const dice = random.below(6);
        if (dice < 3) network.deliver(random.below(Math.max(1, network.wire.length)));
        else if (dice < 4) network.persist(id);
        else if (dice < 5) network.step(id, { type: 'tick' });
        else network.propose(id, `c${i}`);

        if (clones) {
          const server = network.at(id);
          const copy = cloneRaft(server.raft);
          if (getNumbers(copy).join() !== getNumbers(server.raft).join()) t.fail('a clone differs');
          // The clone now replaces the original. Changes to the original must not affect it.
          const old = server.raft;
          server.raft = copy;
          for (let ticks = 0; ticks < 15; ticks += 1) old.step({ type: 'tick' });
          old.step({ type: 'propose', commands: [text('nobody')] });
          old.drain(createEffects());
        }
        for (const server of network.servers) numbers.push(...getNumbers(server.raft));
      }
      return numbers;
    };

    const first = trace({ clones: false });
    t.ok(first.every(Number.isSafeInteger));
    t.equal(hash(trace({ clones: false })), hash(first));
    t.equal(hash(trace({ clones: true })), hash(first));
    t.end();
  },
);

t.test('step is total: it returns a code for any message, and never throws', (t) => {
  const edgeNumbers = [0, 1, 2, 3, 4, 5, 2 ** 31, 2 ** 52, 2 ** 52 + 1, Number.MAX_SAFE_INTEGER];
  for (let seed = 1; seed <= 100; seed += 1) {
    const random = new Prng(seed);
    const drawNumber = (): number =>
      random.chance(80)
        ? random.below(6)
        : (edgeNumbers[random.below(edgeNumbers.length)] as number);
    // Every third run has a leader. The others have a follower with 0 to 3 committed entries.
    const solo =
      seed % 3 === 0
        ? Solo.leading({ instantDisk: true })
        : new Solo({ log: [1, 1, 2], commit: seed % 4, instantDisk: true });

    for (let i = 0; i < 200; i += 1) {
      const prevIndex = drawNumber();
      const drawServers = (): ReturnType<typeof sid>[] =>
        Array.from({ length: random.below(4) }, () => sid(random.below(5)));
      const configuration = (): Configuration => ({
        voters: drawServers(),
        outgoing: random.chance(80) ? null : drawServers(),
        learners: random.chance(80) ? [] : drawServers(),
        next: random.chance(80) ? null : { voters: drawServers(), learners: drawServers() },
        book: random.chance(80) ? '' : 'book',
      });
      const withRandomKind = (logEntry: Entry): Entry => {
        if (random.chance(70)) return logEntry;
        if (random.chance(50))
          return {
            ...logEntry,
            kind: 'configuration',
            data: random.chance(80) ? encodeConfiguration(configuration()) : logEntry.data,
          };
        return { ...logEntry, kind: 'noop' };
      };
      const entries = Array.from({ length: random.below(3) }, (_, place) =>
        withRandomKind(
          entry(random.chance(90) ? prevIndex + 1 + place : drawNumber(), drawNumber()),
        ),
      );

      // One set of fields serves all types of message.
      const outcome = solo.receive(random.below(5), {
        type: MESSAGE_TYPES[random.below(MESSAGE_TYPES.length)] as (typeof MESSAGE_TYPES)[number],
        term: drawNumber(),
        lastIndex: drawNumber(),
        lastTerm: drawNumber(),
        granted: random.chance(50),
        transfer: random.chance(50),
        prevIndex,
        prevTerm: drawNumber(),
        commit: drawNumber(),
        commitTerm: drawNumber(),
        entries,
        accepted: random.chance(50),
        matchIndex: drawNumber(),
        rejectedIndex: drawNumber(),
        hintIndex: drawNumber(),
        hintTerm: drawNumber(),
        round: drawNumber(),
        context: drawNumber(),
        index: drawNumber(),
        snapshot: {
          index: ix(drawNumber()),
          term: tm(drawNumber()),
          configuration: configuration(),
        },
      });
      if (!['ok', 'ignored'].includes(outcome.code)) t.fail(`outcome ${outcome.code}`);

      if (random.chance(10)) solo.tick();
      if (random.chance(5)) solo.step({ type: 'campaign' });
      if (random.chance(5)) solo.step({ type: 'changeMembership', target: { ...configuration() } });
    }
  }
  t.pass('20000 messages');
  t.end();
});

t.test(
  'messages for another server, without a sender or from itself are ignored, as is TimeoutNow from a server that is not its leader',
  (t) => {
    const solo = new Solo();
    t.equal(
      solo.receive(0, { type: 'heartbeat', term: 9, commit: 0, commitTerm: 0, round: 1 }).code,
      'ignored',
    );
    t.equal(
      solo.receive(1, { type: 'heartbeat', term: 9, commit: 0, commitTerm: 0, round: 1 }).code,
      'ignored',
    );
    t.equal(
      solo.receive(2, { type: 'heartbeat', term: 9, commit: 0, commitTerm: 0, round: 1, to: 3 })
        .code,
      'ignored',
    );
    t.equal(solo.receive(2, { type: 'timeoutNow', term: 9 }).code, 'ignored');
    t.equal(solo.raft.term, 0);
    t.throws(() => new Raft(initOf({}), { ...OPTIONS, maxApplyBytes: 0 }), RangeError);
    t.end();
  },
);

/** A 32-bit hash in the style of FNV-1a. */
function hash(numbers: readonly number[]): number {
  let word = 0x811c9dc5;
  for (const value of numbers)
    word = Math.imul(
      word ^ (value % 0x1_0000_0000) ^ Math.floor(value / 0x1_0000_0000),
      0x01000193,
    );
  return word >>> 0;
}
