/** Builders of configurations and membership changes, for the tests of the Raft core. */

import {
  type Configuration,
  type Entry,
  encodeConfiguration,
  plainConfiguration,
} from '../../../raft/index.ts';
import type { Test } from '../exact-tap.ts';
import { ix, OPTIONS, sid, tm } from './network.ts';
import { type AppendHeader, Solo } from './solo.ts';

export const ELECTION_TICKS = OPTIONS.electionTicks;
export const ids = (...servers: number[]) => servers.map(sid);

/** A configuration that has these voters and nothing else. */
export const configurationOf = (...servers: number[]): Configuration =>
  plainConfiguration(ids(...servers));

/** A joint configuration, on the way from the voters `outgoing` to the voters `incoming`. */
export const joint = (
  outgoing: number[],
  incoming: number[],
  learners: number[] = [],
): Configuration => ({
  ...configurationOf(...incoming),
  outgoing: ids(...outgoing),
  learners: ids(...learners),
});

export const configurationEntry = (
  index: number,
  term: number,
  configuration: Configuration,
): Entry => ({
  index: ix(index),
  term: tm(term),
  kind: 'configuration',
  data: encodeConfiguration(configuration),
});

/** The target of a membership change: these voters, and no learners. */
export const target = (...servers: number[]) => ({
  voters: ids(...servers),
  learners: [],
});

/** Like `Solo.append`, but takes whole entries, such as configurations. */
export const appendEntries = (
  solo: Solo,
  { from, commit = 0, ...request }: AppendHeader & { entries: Entry[] },
) => solo.receive(from, { type: 'appendRequest', commit, ...request });

/** Asks the leader to make these servers the only members. */
export const change = (solo: Solo, ...servers: number[]) =>
  solo.step({ type: 'changeMembership', target: target(...servers) });

/**
 * Server 1 leads 1, 2, 3 in term 1, with its noop committed. Server 4 is a learner that has caught
 * up.
 */
export function withLearner(t: Test): Solo {
  const solo = Solo.leading({ instantDisk: true });
  t.match(
    solo.step({
      type: 'changeMembership',
      target: { voters: ids(1, 2, 3), learners: ids(4) },
    }),
    { code: 'proposed', first: 2 },
  );

  solo.accept({ from: 2, matchIndex: 2 });
  t.match(solo.raft.status(), {
    commit: 2,
    configuration: { voters: [1, 2, 3], outgoing: null, learners: [4] },
  });

  solo.accept({ from: 4, matchIndex: 2 });
  solo.sent.length = 0;
  return solo;
}
