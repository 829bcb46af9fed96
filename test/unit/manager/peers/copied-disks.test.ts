/**
 * Managers track the latest start of each other's disks, and share what they have seen.
 *
 * Each start (or boot) has the next number, a random nonce, and the nonces of earlier starts. A
 * lower number reveals a disk that was rolled back, and another nonce reveals a copy. `record`
 * notes a start that a manager has seen itself, and `learn` takes the report of another manager.
 */

import { type ServerId, serverId } from '../../../../raft/ids.ts';
import {
  BootCounters,
  type BootRecord,
  MAX_CONFIRMED_BOOTS,
  MAX_EARLIER_BOOTS,
  nextBoot,
  type SeenBoots,
} from '../../../../src/manager/peers/copied-disks.ts';
import { decodeBoots, encodeBoots } from '../../../../src/manager/peers/handshake.ts';
import t from '../../../support/exact-tap.ts';

const PEER = serverId(3);

/** The record of a disk's start with this number. Another nonce stands for a copy of the disk. */
const start = (number: number, nonce = `w${number}`): BootRecord => ({
  number,
  nonce,
  earlier: Object.fromEntries(
    Array.from({ length: number - 1 }, (_, index) => [index + 1, `w${index + 1}`]),
  ),
});

/** What another manager says when it has seen this start of the peer. */
const reportOf = (record: BootRecord): SeenBoots => new Map([[PEER, record]]);

/** A manager's counters. `outdated` has, for each change, the peers that it must disconnect. */
function createManager(): {
  starts: BootCounters;
  outdated: ServerId[][];
  countSaves: () => number;
} {
  let count = 0;
  const starts = new BootCounters({
    seen: new Map(),
    save: () => {
      count += 1;
    },
  });
  const outdated: ServerId[][] = [];
  starts.onChange((servers) => outdated.push([...servers]));
  return { starts, outdated, countSaves: () => count };
}

t.test(
  'a manager that missed a later start rejects an old copy of the disk once a peer has told it',
  async (t) => {
    const { starts, outdated, countSaves } = createManager();
    starts.record(PEER, start(3));
    const release = starts.trackConnection(PEER);

    starts.learn(reportOf(start(2)));
    t.equal(countSaves(), 1, 'nothing new');

    starts.learn(reportOf(start(5)));
    t.same(outdated, [[], [PEER]], 'the current connection must be closed');
    t.equal(starts.check(PEER, start(3)), 'older');
    t.equal(
      starts.check(PEER, start(5)),
      'ok',
      'the newest start need not wait for the previous connection to close',
    );

    release();
    t.equal(
      starts.check(PEER, start(4)),
      'older',
      'the next start of the old copy is rejected too',
    );

    starts.learn(reportOf(start(6)));
    t.same(outdated.at(-1), [], 'nobody is connected');
    t.equal(countSaves(), 3);
  },
);

t.test(
  'two copies of one disk that different managers admitted are both disconnected',
  async (t) => {
    const [a, b] = [createManager(), createManager()];
    a.starts.record(PEER, start(5, 'one'));
    b.starts.record(PEER, start(5, 'two'));
    b.starts.trackConnection(PEER);

    b.starts.learn(a.starts.seen);
    t.same(b.outdated.at(-1), [PEER]);

    a.starts.learn(b.starts.seen);
    b.starts.learn(a.starts.seen);
    for (const { starts, countSaves } of [a, b]) {
      t.equal(starts.check(PEER, start(5, 'one')), 'copied');
      t.equal(starts.check(PEER, start(5, 'two')), 'copied');
      t.equal(countSaves(), 2, 'nothing more is saved');
    }

    a.starts.learn(reportOf(start(6)));
    t.equal(a.starts.check(PEER, start(6)), 'copied', 'a restart does not help');
  },
);

/**
 * The next `count` starts of a disk. With `confirmed` they meet no peer; without it a peer confirms
 * each one.
 */
function restarts(
  from: BootRecord,
  count: number,
  disk: string,
  confirmed?: BootRecord,
): BootRecord[] {
  let last = from;
  return Array.from({ length: count }, (_, index) => {
    last = nextBoot(last, confirmed ?? last, `${disk}${index}`);
    return last;
  });
}

t.test(
  'an old copy of a disk is rejected however often it restarts, and the original never is',
  async (t) => {
    for (const startsSinceCopy of [1, 2, 50, 300]) {
      const { starts } = createManager();
      const seen = restarts(start(3), startsSinceCopy, 'original').at(-1) as BootRecord;
      starts.record(PEER, seen);
      const countAdmitted = (records: BootRecord[]): number =>
        records.filter((record) => starts.check(PEER, record) === 'ok').length;

      t.equal(
        countAdmitted(restarts(start(3), 500, 'copy', start(3))),
        0,
        `copied ${startsSinceCopy} starts ago`,
      );

      // The original disk restarts 500 times without meeting a peer.
      const crashLoop = restarts(seen, 500, 'loop', seen);
      t.equal(countAdmitted(crashLoop), 500);
      const last = crashLoop.at(-1) as BootRecord;
      t.same(
        decodeBoots(encodeBoots(reportOf(last))),
        reportOf(last),
        'the history stays within its bound',
      );
    }

    // A report with too long a history is invalid.
    t.equal(decodeBoots(encodeBoots(reportOf(start(MAX_EARLIER_BOOTS + 2)))), null);
  },
);

t.test(
  'a manager that has missed too many starts admits a disk only after a peer has reported it',
  async (t) => {
    const { starts } = createManager();
    starts.record(PEER, start(1));
    const [within, beyond] = restarts(start(1), MAX_CONFIRMED_BOOTS + 1, 'later').slice(-2) as [
      BootRecord,
      BootRecord,
    ];

    t.equal(starts.check(PEER, within), 'ok');
    t.equal(starts.check(PEER, beyond), 'unproven');

    starts.learn(reportOf(beyond));
    t.equal(starts.check(PEER, beyond), 'ok');
  },
);

t.test(
  'a copy with a higher start is not trusted because an unaware peer has admitted it',
  async (t) => {
    const copy = restarts(start(3), 9, 'copy').at(-1) as BootRecord;
    for (const [own, reported] of [
      [start(4), copy],
      [copy, start(4)],
    ] as const) {
      const { starts } = createManager();
      starts.record(PEER, own);
      starts.learn(reportOf(reported));

      t.equal(starts.check(PEER, copy), 'copied');
    }
  },
);
