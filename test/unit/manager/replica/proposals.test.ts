/**
 * Queued proposals and reads: batching, limits, and their outcomes when leadership is lost.
 *
 * `add(commands, bytes, kind, nowMs)` queues a proposal, and `pack` appends the queue to the log in
 * batches. When an entry is committed, `take` returns its batch, and `resolve` answers the writers.
 * `track(promise).text` is 'waiting', the result as JSON, or the error code. `tick` lets promises
 * settle.
 */

import { logIndex, term } from '../../../../raft/ids.ts';
import { decodeBatch, encodeBatch } from '../../../../src/cluster/commands/command-batch.ts';
import {
  type AppendResult,
  type InFlightBatch,
  MAX_ENTRY_BYTES,
  Proposals,
} from '../../../../src/manager/replica/proposals.ts';
import { Reads } from '../../../../src/manager/replica/reads.ts';
import type { Command, CommandBatch, Outcome } from '../../../../src/model/command.ts';
import { revision } from '../../../../src/model/ids.ts';
import type { QuorateError } from '../../../../src/protocol/errors.ts';
import t from '../../../support/exact-tap.ts';
import { tick, track } from '../../../support/promises.ts';

// For `Proposals.pack`: the time of a batch, and the command that the leader adds at its end.
const fixedTime = () => 1;
const noLeaderCommand = () => null;

/** Any command will do here. The id tells the commands apart. */
const commandFor = (id: string): Command => ({ type: 'cancel', taskId: id as never, reason: '' });
const ok = (index: number): Outcome => ({ code: 'ok', revision: revision(index) });
const errorWithCode = (code: string) => Object.assign(new Error(), { code }) as never;

/** A fake log that gives these responses first. After that, the n-th batch gets index n. */
function createLog(responses: AppendResult[] = []): {
  batches: CommandBatch[];
  pack: (proposals: Proposals) => boolean;
} {
  const batches: CommandBatch[] = [];
  return {
    batches,
    pack: (proposals) =>
      proposals.pack(
        fixedTime,
        (batch) => {
          batches.push(batch);
          return new Uint8Array(1);
        },
        () => responses.shift() ?? { index: logIndex(batches.length), term: term(1) },
        noLeaderCommand,
      ),
  };
}

t.test(
  'proposals: are packed in order, answered separately, and rejected beyond the limits',
  async (t) => {
    const proposals = new Proposals({ maxCommands: 5, maxBytes: 1000, timeoutMs: 100 });
    const { batches, pack } = createLog();

    const first = track(proposals.add([commandFor('a'), commandFor('b')], 10, 'client', 0));
    const second = track(proposals.add([commandFor('c')], 10, 'client', 0));
    // Three more commands exceed the clients' limit of five. Workers and the leader still get in.
    const overLimit = track(
      proposals.add([commandFor('d'), commandFor('e'), commandFor('f')], 10, 'client', 0),
    );
    const fromWorker = track(proposals.add([commandFor('w')], 10, 'worker', 0));
    const internal = track(proposals.add([commandFor('i')], 5000, 'internal', 0));

    t.equal(pack(proposals), true);
    t.equal(pack(proposals), false, 'nothing is left');
    t.same(
      batches.map((batch) =>
        batch.commands.map((command) => (command as { taskId: string }).taskId).join(''),
      ),
      ['abcwi'],
      'one batch',
    );
    t.same([proposals.pendingCommands, proposals.pendingBytes], [5, 5030]);

    const inFlight = proposals.take(logIndex(1), term(1));
    t.not(inFlight, null);
    proposals.resolve(inFlight as NonNullable<typeof inFlight>, [1, 2, 3, 4, 5].map(ok));
    await tick();

    const revisions = (text: string): number[] =>
      (JSON.parse(text) as { revision: number }[]).map((outcome) => outcome.revision);
    t.same(
      [first, second, fromWorker, internal].map(({ text }) => revisions(text)),
      [[1, 2], [3], [4], [5]],
    );
    t.equal(overLimit.text, 'overloaded');
    t.same([proposals.pendingCommands, proposals.pendingBytes], [0, 0]);

    const big = track(
      proposals.add(
        Array.from({ length: 9 }, () => commandFor('x')),
        5000,
        'client',
        0,
      ),
    );
    await tick();
    t.equal(big.text, 'waiting', 'an oversized proposal is accepted when the queue is empty');
  },
);

t.test(
  'proposals: large ones get their own batches, a batch waits while the log is busy, and a rejected batch is not applied',
  async (t) => {
    const proposals = new Proposals({ maxCommands: 100, maxBytes: 1 << 30, timeoutMs: 100 });
    const { batches, pack } = createLog([{ index: logIndex(1), term: term(1) }, 'busy']);
    // No two proposals of this size fit into one batch.
    for (const id of ['a', 'b', 'c']) track(proposals.add([commandFor(id)], 600_000, 'client', 0));

    t.equal(pack(proposals), true);
    t.equal(batches.length, 2, 'the second was packed, and found the log busy');
    t.equal(proposals.ready, false, 'it is not retried immediately');

    t.equal(pack(proposals), true);
    t.equal(batches.length, 3, 'the waiting batch is offered again unchanged');
    t.equal(proposals.batchesInFlight, 3);

    const rejected = new Proposals({ maxCommands: 100, maxBytes: 1 << 30, timeoutMs: 100 });
    const seen = track(rejected.add([commandFor('a')], 1, 'client', 0));
    createLog(['rejected']).pack(rejected);
    await tick();
    t.equal(seen.text, 'noLeader');
    t.equal(rejected.pendingCommands, 0);
  },
);

t.test(
  'proposals: when some writers of a batch time out, each of the others gets the outcomes of its own commands',
  async (t) => {
    const counts = [2, 1, 3, 1];
    for (const busy of [false, true]) {
      for (let timedOutCount = 0; timedOutCount <= counts.length; timedOutCount += 1) {
        const proposals = new Proposals({ maxCommands: 100, maxBytes: 1 << 30, timeoutMs: 100 });
        let commandCount = 0;
        // The id of each command gives its position in the batch.
        const writers = counts.map((count, index) => {
          const ids = Array.from({ length: count }, () => `${++commandCount}`);
          return { ids, seen: track(proposals.add(ids.map(commandFor), 1, 'client', index * 10)) };
        });

        const batches: CommandBatch[] = [];
        const responses: AppendResult[] = busy ? ['busy'] : [];
        const pack = (): boolean =>
          proposals.pack(
            fixedTime,
            (batch) => {
              batches.push(batch);
              return new Uint8Array(1);
            },
            () => responses.shift() ?? { index: logIndex(1), term: term(1) },
            // The leader's own command comes last.
            () => commandFor('own'),
          );

        pack();
        // The writers came 10 ms apart, so this expires the first `timedOutCount` of them.
        proposals.expire(100 + timedOutCount * 10 - 1);
        if (busy) pack();
        const inFlight = proposals.take(logIndex(1), term(1));
        t.equal(batches[0]?.commands.length, commandCount + 1);
        // Each outcome carries the id of its command in `state`, to show which writer receives it.
        proposals.resolve(
          inFlight as NonNullable<typeof inFlight>,
          (inFlight?.batch.commands ?? []).map(
            (command) =>
              ({ code: 'taskFinished', state: (command as { taskId: string }).taskId }) as never,
          ),
        );
        await tick();

        const reported = writers.map(({ seen }) =>
          seen.text === 'outcomeUnknown'
            ? seen.text
            : (JSON.parse(seen.text) as { state: string }[]).map(({ state }) => state),
        );
        t.same(
          reported,
          writers.map(({ ids }, index) => (index < timedOutCount ? 'outcomeUnknown' : ids)),
          `${timedOutCount} of ${counts.length} gave up${busy ? ' while the log was busy' : ''}`,
        );
        t.same([proposals.pendingCommands, proposals.pendingBytes], [0, 0]);
      }
    }
  },
);

t.test('proposals: after a change of leader, each gets an accurate outcome', async (t) => {
  const proposals = new Proposals({ maxCommands: 100, maxBytes: 1 << 30, timeoutMs: 100 });
  const placed = (index: number, inTerm: number): AppendResult => ({
    index: logIndex(index),
    term: term(inTerm),
  });
  /** Adds a proposal at time 0, which gets this place in the log. With null, it stays queued. */
  const propose = (placement: AppendResult | null): { text: string } => {
    const seen = track(proposals.add([commandFor('x')], 1, 'client', 0));
    if (placement !== null) createLog([placement]).pack(proposals);
    return seen;
  };

  const first = propose(placed(5, 1));
  const second = propose(placed(6, 1));
  const third = propose(placed(7, 1));
  const queued = propose(null);

  proposals.rejectQueued(errorWithCode('noLeader'));
  proposals.abandonEntry(logIndex(7), term(2));
  await tick();
  t.equal(queued.text, 'noLeader', 'it never reached the log, so it is rejected');
  t.equal(third.text, 'waiting', 'an entry of another term is a different entry');

  proposals.abandonEntry(logIndex(7), term(1));
  t.equal(
    proposals.take(logIndex(5), term(1)) === null,
    false,
    'a batch committed in its own term is answered',
  );
  t.equal(proposals.take(logIndex(6), term(3)), null, 'another entry has replaced it');
  await tick();
  // The first proposal still waits, because the test has taken its batch without resolving it.
  t.same([first.text, second.text, third.text], ['waiting', 'outcomeUnknown', 'outcomeUnknown']);

  const again = propose(placed(9, 5));
  const truncated = propose(placed(10, 5));
  const replaced = propose(placed(9, 7));
  await tick();
  t.same(
    [again.text, truncated.text, replaced.text],
    ['outcomeUnknown', 'outcomeUnknown', 'waiting'],
    'a new batch at the same index means that the old one is lost',
  );
  t.not(proposals.take(logIndex(9), term(7)), null);

  // Proposals that time out in the log may still be committed.
  const late = propose(placed(11, 7));
  const skipped = propose(placed(12, 7));
  proposals.expire(99);
  await tick();
  t.equal(late.text, 'waiting');
  proposals.expire(100);
  await tick();
  t.equal(late.text, 'outcomeUnknown');

  // A snapshot replaces the log up to entry 12.
  proposals.skippedTo(logIndex(12));
  await tick();
  t.equal(skipped.text, 'outcomeUnknown');

  const never = propose(null);
  proposals.expire(200);
  await tick();
  t.equal(
    never.text,
    'noLeader',
    'it timed out before reaching the log, so it was certainly not applied',
  );

  const remaining = propose(placed(13, 8));
  proposals.rejectAll(errorWithCode('shuttingDown'));
  await tick();
  t.equal(remaining.text, 'outcomeUnknown');
  t.equal(proposals.pendingCommands, 2, 'the two that were taken out to be applied');
});

t.test(
  'reads: waiting reads share a round, a lost round is retried, and each read is served at its index',
  async (t) => {
    // A round is one numbered request to the leader for the index that its readers must wait for.
    // `add`, `begin` and `expire` take the current time.
    const readTimeoutMs = 5000;
    const roundTimeoutMs = 1000;
    const reads = new Reads(readTimeoutMs, roundTimeoutMs);
    const requested: number[] = [];
    const sendRequest = (context: number): boolean => {
      requested.push(context);
      return true;
    };

    const a = track(reads.add(0));
    const b = track(reads.add(0));
    reads.begin(0, sendRequest);
    const c = track(reads.add(1));
    t.same(requested, [1]);

    // Round 2 begins for c. Round 1 is granted at index 10, so a and b will resolve, without a
    // value.
    reads.begin(1, sendRequest);
    reads.onResponse(1, true, logIndex(10));
    reads.applied(logIndex(9));
    await tick();
    t.equal(a.text, 'waiting', 'not before its index is applied');
    reads.applied(logIndex(10));
    await tick();
    t.same([a.text, b.text, c.text], [undefined, undefined, 'waiting'] as never);

    reads.expire(1000);
    reads.begin(1001, sendRequest);
    t.same(requested, [1, 2], 'not lost yet');
    reads.expire(1002);
    reads.begin(1002, sendRequest);
    t.same(requested, [1, 2, 3], 'retried with a new number');

    reads.onResponse(2, true, logIndex(1));
    reads.applied(logIndex(100));
    await tick();
    t.equal(c.text, 'waiting', 'a response to the previous round is ignored (trap A45)');

    // A read fails if the leader refuses (c), if it times out (d), or if no leader is known (e).
    reads.onResponse(3, false, logIndex(0));
    await tick();
    t.equal(c.text, 'noLeader');

    const d = track(reads.add(2000));
    reads.expire(7000);
    await tick();
    t.equal(d.text, 'noLeader');

    const e = track(reads.add(8000));
    reads.begin(8000, () => false);
    await tick();
    t.equal(e.text, 'noLeader');

    for (let round = 0; round < 6; round += 1) {
      track(reads.add(9000));
      reads.begin(9000, sendRequest);
    }
    // There were three rounds before these.
    t.equal(requested.length, 7, 'at most four rounds at once');
  },
);

t.test('proposals: a command that cannot be encoded fails only its own request', async (t) => {
  const logged: string[] = [];
  const proposals = new Proposals({ maxCommands: 9, maxBytes: 1000, timeoutMs: 100 }, (error) =>
    logged.push(error.code),
  );
  const withExtra = (text: string): Command =>
    Object.assign(commandFor('x'), { x: JSON.parse(text) });
  const add = (...commands: Command[]) =>
    proposals.add(commands, 10, 'client', 0).catch((error: QuorateError) => error.code);

  // The second proposal contains Infinity, and the third is nested too deeply.
  const results = [
    add(commandFor('a')),
    add(commandFor('b'), withExtra('1e999')),
    add(withExtra(`${'['.repeat(4180)}${']'.repeat(4180)}`)),
    add(commandFor('c')),
  ];

  const written: Command[] = [];
  let completed: readonly Command[] = [];
  proposals.pack(
    fixedTime,
    encodeBatch,
    (data) => {
      written.push(...decodeBatch(data).commands);
      return { index: logIndex(1), term: term(1) };
    },
    ({ commands }) => {
      completed = commands;
      return commandFor('leader');
    },
  );
  t.strictSame(written, [commandFor('a'), commandFor('c'), commandFor('leader')]);

  const inFlight = proposals.take(logIndex(1), term(1)) as InFlightBatch;
  t.equal(inFlight.batch.commands, completed, 'the scheduler will recognise the batch');
  proposals.resolve(inFlight, [ok(1), ok(2), ok(3)]);
  t.strictSame(await Promise.all(results), [[ok(1)], 'invalidRequest', 'invalidRequest', [ok(2)]]);
  t.strictSame(logged, ['invalidRequest', 'invalidRequest']);
  t.strictSame([proposals.pendingCommands, proposals.pendingBytes], [0, 0]);
});

t.test('proposals: no entry exceeds the limit, whatever the callers have estimated', async (t) => {
  const proposals = new Proposals({ maxCommands: 10, maxBytes: 1000, timeoutMs: 100 });
  const tenth = Math.floor(MAX_ENTRY_BYTES / 10);
  // The id of each command is its encoded size, in tenths of the limit.
  const results = [6, 11, 5, 1].map((tenths) =>
    proposals.add([commandFor(String(tenths))], 1, 'client', 0),
  );

  const appended: number[] = [];
  proposals.pack(
    fixedTime,
    ({ commands }) =>
      new Uint8Array(
        commands.reduce(
          (sum, command) => sum + tenth * Number((command as { taskId: string }).taskId),
          0,
        ),
      ),
    (data) => {
      appended.push(data.length / tenth);
      return { index: logIndex(appended.length), term: term(1) };
    },
    noLeaderCommand,
  );

  // 11 fits into no entry, and 5 does not fit beside 6.
  t.same(appended, [6, 5 + 1]);
  await t.rejects(results[1] as Promise<unknown>, { code: 'bodyTooLarge' });
  t.same([proposals.pendingCommands, proposals.pendingBytes], [3, 3]);
});
