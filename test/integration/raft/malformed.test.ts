/**
 * Every incoming message gets an outcome code, and a malformed one changes nothing.
 *
 * A `Solo` is one Raft core, server 1 of three, whose peers and disk the test plays.
 */

import * as fc from 'fast-check';
import {
  DEFAULT_OPTIONS,
  encodeConfiguration,
  MESSAGE_TYPES,
  type Message,
  Raft,
  type RaftInit,
  type RaftOptions,
} from '../../../raft/index.ts';
import { getNumbers } from '../../simulation/model-check/core.ts';
import t from '../../support/exact-tap.ts';
import { change, configurationOf, ids, target } from '../../support/raft/membership-helpers.ts';
import { entry, OPTIONS, text } from '../../support/raft/network.ts';
import { initOf, Solo } from '../../support/raft/solo.ts';

/** A valid message of each type, from another member to server 1. */
const SAMPLES: { readonly [Type in Message['type']]: Record<string, unknown> } = {
  preVoteRequest: { lastIndex: 1, lastTerm: 1 },
  preVoteResponse: { granted: true },
  voteRequest: { lastIndex: 1, lastTerm: 1, transfer: false },
  voteResponse: { granted: true },
  appendRequest: { prevIndex: 1, prevTerm: 1, commit: 1, entries: [entry(2, 1), entry(3, 1)] },
  appendResponse: { accepted: true, matchIndex: 1, rejectedIndex: 0, hintIndex: 0, hintTerm: 0 },
  heartbeat: { commit: 1, commitTerm: 1, round: 1 },
  heartbeatResponse: { round: 1 },
  installSnapshot: { snapshot: { index: 9, term: 1, configuration: configurationOf(1, 2, 3) } },
  timeoutNow: {},
  readIndexRequest: { context: 1 },
  readIndexResponse: { context: 1, granted: true, index: 1 },
  tailLost: { lastIndex: 0 },
  repairRequest: { context: 1 },
  repairResponse: { context: 1, lastIndex: 1 },
  membershipRequest: {},
  removed: { index: 1, indexTerm: 1 },
};
const sample = (type: Message['type']): Record<string, unknown> => ({
  type,
  from: 2,
  to: 1,
  term: 1,
  ...SAMPLES[type],
});

/** A follower, a learner, a pre-candidate and a leader. */
const ROLES: readonly (() => Solo)[] = [
  () => new Solo({ instantDisk: true, log: [1] }),
  () =>
    new Solo({
      instantDisk: true,
      log: [1],
      configuration: { ...configurationOf(2, 3), learners: ids(1) },
    }),
  () => {
    const solo = new Solo({ instantDisk: true, log: [1] });
    solo.step({ type: 'campaign' });
    return solo;
  },
  () => Solo.leading({ instantDisk: true }),
];

/** The core's state as a string, for comparisons. */
const stateOf = ({ raft }: Solo): string => getNumbers(raft).join();

/** No field of a message may hold any of these, apart from the exceptions in `corruptions`. */
const JUNK = [
  undefined,
  null,
  Number.NaN,
  Number.POSITIVE_INFINITY,
  -1,
  1.5,
  2 ** 53,
  '1',
  1n,
  {},
  [undefined],
  new Array(1e9),
  Symbol('one'),
];

/** Every way to corrupt one part of a value: each field, nested field and list element. */
function* corruptions(value: unknown, junk: unknown): Generator<unknown> {
  if (typeof value !== 'object' || value === null || value instanceof Uint8Array) return;
  for (const key of Object.keys(value)) {
    const copy = (): Record<string, unknown> =>
      (Array.isArray(value) ? [...value] : { ...value }) as Record<string, unknown>;
    const inner = (value as Record<string, unknown>)[key];
    // In a configuration, `outgoing` and `next` may be null, and the address book is any string.
    const isValidHere =
      (junk === null && (key === 'outgoing' || key === 'next')) || (junk === '1' && key === 'book');
    if (!isValidHere) yield Object.assign(copy(), { [key]: junk });

    if (junk === undefined && !Array.isArray(value)) {
      const without = copy();
      delete without[key];
      yield without;
    }

    for (const changed of corruptions(inner, junk)) yield Object.assign(copy(), { [key]: changed });
  }
}

/** Delivers the message, and returns whether the core has ignored it without changing its state. */
function isIgnored(solo: Solo, message: unknown): boolean {
  const before = stateOf(solo);
  const { code } = solo.raft.step({ type: 'message', message: message as Message });
  return code === 'ignored' && stateOf(solo) === before;
}

for (const type of MESSAGE_TYPES) {
  t.test(`a malformed ${type} is ignored in every role, whichever field is wrong`, (t) => {
    let count = 0;
    for (const createSolo of ROLES) {
      const solo = createSolo();
      for (const junk of JUNK) {
        for (const message of corruptions(sample(type), junk)) {
          count += 1;
          if (!isIgnored(solo, message))
            throw new Error(
              `taken: ${String(junk)} in ${Object.entries(message as object).map(([name, value]) => `${name} ${typeof value}`)}`,
            );
        }
      }

      t.not(
        solo.step({ type: 'message', message: sample(type) as unknown as Message }).code,
        'halted',
        'the core keeps running',
      );
    }
    // Even a message with only a header gives 4 roles x 13 junk values x 4 fields.
    t.ok(count > 150, `${count} messages`);
    t.end();
  });
}

t.test('any value in place of a message or one of its fields gives an outcome code', async (t) => {
  const anything = fc.anything({
    withBigInt: true,
    withNullPrototype: true,
    withSparseArray: true,
    withTypedArray: true,
  });
  const solos = ROLES.map((createSolo) => createSolo());

  await fc.assert(
    fc.property(anything, (message) => solos.every((solo) => isIgnored(solo, message))),
    { numRuns: 500 },
  );

  const fields = [...new Set(Object.values(SAMPLES).flatMap(Object.keys))];
  const message = fc.tuple(
    fc.constantFrom(...MESSAGE_TYPES),
    fc.dictionary(fc.constantFrom('from', 'to', 'term', ...fields), anything),
  );
  await fc.assert(
    fc.property(message, ([type, wrong]) => {
      const changed = { ...sample(type), ...wrong } as unknown as Message;
      return ROLES.every((createSolo) => {
        const { code } = createSolo().step({ type: 'message', message: changed });
        return typeof code === 'string';
      });
    }),
    { numRuns: 500 },
  );
  t.pass('none throws');
});

t.test(
  'well-formed but contradictory messages give outcome codes, and the core keeps running',
  async (t) => {
    const small = fc.integer({ min: 0, max: 4 });
    const configuration = fc.constantFrom(
      configurationOf(1, 2, 3),
      configurationOf(2, 3),
      { ...configurationOf(1, 2), learners: ids(3) },
      configurationOf(),
    );
    // A draw of 4 gives a configuration entry. Commands add 1, as indexes and terms begin at 1.
    const entries = fc
      .array(fc.tuple(small, small, configuration), { maxLength: 3 })
      .map((list) =>
        list.map(([index, term, what]) =>
          index === 4
            ? { ...entry(index, term), kind: 'configuration', data: encodeConfiguration(what) }
            : entry(index + 1, term + 1),
        ),
      );

    const message = fc
      .record({
        from: fc.integer({ min: 1, max: 4 }),
        term: small,
        lastIndex: small,
        lastTerm: small,
        prevIndex: small,
        prevTerm: small,
        commit: small,
        commitTerm: small,
        round: small,
      })
      .chain((fields) =>
        fc
          .record({
            type: fc.constantFrom(...MESSAGE_TYPES),
            matchIndex: small,
            rejectedIndex: small,
            hintIndex: small,
            hintTerm: small,
            index: small,
            indexTerm: small,
            context: small,
            granted: fc.boolean(),
            accepted: fc.boolean(),
            transfer: fc.boolean(),
            entries,
            snapshot: fc.record({ index: small, term: small, configuration }),
          })
          .map((other) => ({ to: 1, ...fields, ...other })),
      );

    await fc.assert(
      fc.property(
        fc.constantFrom(...ROLES),
        fc.array(message, { maxLength: 12 }),
        (createSolo, messages) => {
          const solo = createSolo();
          for (const message of messages)
            solo.step({ type: 'message', message: message as unknown as Message });
          solo.tick(30);
          return true;
        },
      ),
      { numRuns: 2000 },
    );
    t.pass('none throws');
  },
);

t.test('the core refuses missing or invalid options', (t) => {
  const start = (options: unknown) => () => new Raft(initOf({}), options as RaftOptions);
  t.throws(start(undefined), { name: 'RangeError', message: /option electionTicks is missing/ });
  t.throws(start({ electionTicks: 10 }), {
    name: 'RangeError',
    message: /option heartbeatTicks is missing/,
  });

  for (const name of Object.keys(DEFAULT_OPTIONS)) {
    const { [name as 'electionTicks']: _, ...rest } = OPTIONS;
    t.throws(start(rest), { name: 'RangeError', message: new RegExp(`option ${name} is missing`) });
    for (const value of [Number.NaN, -1, 1.5, '7', null, {}])
      t.throws(start({ ...OPTIONS, [name]: value }), {
        name: 'RangeError',
        message: new RegExp(`option ${name} must be`),
      });
  }

  t.throws(start({ ...OPTIONS, electionTick: 9 }), {
    name: 'RangeError',
    message: /no option electionTick/,
  });
  t.end();
});

t.test('the core refuses an incomplete initial state, and names the missing part', (t) => {
  const start = (init: unknown) => () => new Raft(init as RaftInit, OPTIONS);
  for (const init of [undefined, null, 7, 'one', []]) t.throws(start(init), { name: 'RangeError' });

  const complete = initOf({ log: [1, 1] });
  for (const name of [
    'id',
    'hardState',
    'snapshot',
    'lastIndex',
    'lastTerm',
    'tail',
    'applied',
    'seed',
  ]) {
    for (const junk of JUNK)
      t.throws(
        start({ ...complete, [name]: junk }),
        { name: 'RangeError', message: new RegExp(`\\b${name}\\b`) },
        `${name}: ${typeof junk}`,
      );
  }

  // This part is optional, so the loop above, which includes `undefined`, cannot cover it.
  for (const name of ['configurations'])
    t.throws(start({ ...complete, [name]: 7 }), {
      name: 'RangeError',
      message: new RegExp(`\\b${name}\\b`),
    });

  for (const junk of JUNK) {
    for (const part of ['hardState', 'snapshot', 'tail'] as const) {
      for (const changed of corruptions(complete[part], junk))
        t.throws(start({ ...complete, [part]: changed }), { name: 'RangeError' });
    }
  }
  t.end();
});

t.test('a malformed membership change is refused', (t) => {
  const solo = Solo.leading({ instantDisk: true });
  t.match(solo.step({ type: 'changeMembership', target: undefined as never }), {
    code: 'rejected',
    reason: 'invalidTarget',
  });

  for (const junk of JUNK) {
    for (const changed of corruptions(target(1, 2), junk)) {
      t.match(
        solo.step({ type: 'changeMembership', target: changed as ReturnType<typeof target> }),
        { code: 'rejected', reason: 'invalidTarget' },
      );
    }
  }

  t.equal(change(solo, 1, 2).code, 'proposed');
  t.equal(solo.step({ type: 'propose', commands: [text('a')] }).code, 'proposed');
  t.end();
});
