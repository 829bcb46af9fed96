/**
 * The shortest model check of Raft. For longer runs, use `make check ONLY=raft-model-check`. A "world" is one
 * state of all servers and their messages. A "family" is a starting point, from which the checker
 * explores every world within a budget, such as two elections and one crash. A bug is planted
 * either in the "shell", which is the code around the Raft core, or inside the core itself.
 */
import t from '../../support/exact-tap.ts';
import { BUGS } from './bugs.ts';
import { explore, type Result } from './explore.ts';
import { begin, FAMILIES, type Family } from './families.ts';
import type { Budget } from './ledger.ts';
import { INSIDE, plant } from './planted.ts';
import type { Shell } from './server.ts';
import { story } from './words.ts';

t.setTimeout(240_000);

const getFamily = (name: string): Family =>
  FAMILIES.find((candidate) => candidate.name === name) as Family;
const getBug = (name: string): Shell => BUGS.find((candidate) => candidate.name === name) as Shell;

interface Run {
  readonly result: Result;
  /** The notable events that occurred. A family lists in `sometimes` those that must occur. */
  readonly marks: ReadonlySet<string>;
}

/** A planted bug, the search that must find it, and the rule that the search must name. */
type PlantedBug = [name: string, family: string, budget: Partial<Budget>, rule: string];

const MAX_STATES = 400_000;

function run(family: Family, budget: Partial<Budget>, shell?: Shell): Run {
  const { model, first } = begin(family, budget, shell);
  const result = explore(model, first, MAX_STATES);
  return { result, marks: model.workshop.marks };
}

for (const family of FAMILIES) {
  t.test(`${family.name}: ${family.what}`, (t) => {
    const { result, marks } = run(family, family.short);
    console.log(
      `${result.states} states, depth ${result.depth}, ${Math.round(result.cpuMs)} ms of CPU`,
    );
    if (result.found !== null) console.log(story(result.found));

    t.equal(result.found?.text ?? 'nothing is broken', 'nothing is broken');
    t.equal(result.left, 0, 'every world within the budget was explored');
    t.same(
      family.sometimes.filter((mark) => !marks.has(mark)),
      [],
      'every expected event was reached',
    );
    t.end();
  });
}

t.test('a planted bug is found and reported with the violated rule and a trace', (t) => {
  const planted: readonly PlantedBug[] = [
    ['tells-early', 'election', { elections: 2 }, 'durable vote before leading'],
    ['tells-early', 'replication', { elections: 1, proposals: 1 }, 'applied is durable'],
    ['counts-refusals', 'election', { elections: 2 }, 'election safety'],
    ['counts-refusals', 'replication', { elections: 1, proposals: 1 }, 'leader completeness'],
    [
      'reads-alone',
      'reads',
      { elections: 1, reads: 1 },
      'no read older than an acknowledged write',
    ],
    ['forgets-votes', 'election', { elections: 2, crashes: 1 }, 'election safety'],
    ['loses-entries', 'election', { elections: 1 }, 'applied is durable'],
  ];

  for (const [name, familyName, budget, rule] of planted) {
    const { result } = run(getFamily(familyName), budget, getBug(name));
    t.equal(
      result.found?.rule,
      rule,
      `${name} in ${familyName}: after ${result.states} states, ${Math.round(result.cpuMs)} ms of CPU`,
    );
  }

  const { found } = run(
    getFamily('reads'),
    { elections: 1, reads: 1 },
    getBug('reads-alone'),
  ).result;
  t.match(
    found === null ? '' : story(found),
    /BROKEN {2}no read older.*\n[\s\S]*server 2 starts an election[\s\S]*server 1 is asked for a read\n {6}here:/,
  );
  t.end();
});

t.test('a bug planted inside the core is found and named', async (t) => {
  const planted: readonly PlantedBug[] = [
    ['no-consistency-check', 'figure-8', { elections: 2 }, 'log matching'],
    ['commits-old-terms', 'figure-8', { elections: 2, silences: 1 }, 'leader completeness'],
    ['leader-cuts', 'replication', { proposals: 2 }, 'leader append-only'],
    ['votes-twice', 'election', { elections: 2 }, 'one vote in a term'],
    ['votes-early', 'election', { elections: 2, crashes: 1 }, 'election safety'],
    ['votes-for-older-logs', 'replication', { elections: 1, proposals: 1 }, 'leader completeness'],
    [
      'reads-too-soon',
      'reads',
      { elections: 1, proposals: 1, reads: 1 },
      'no read older than an acknowledged write',
    ],
    [
      'reads-without-round',
      'reads',
      { elections: 1, reads: 1 },
      'no read older than an acknowledged write',
    ],
    ['damaged-votes', 'damage', { damages: 1, elections: 1 }, 'leader completeness'],
    ['one-majority', 'shrink', { changes: 1, elections: 1 }, 'leader completeness'],
    ['one-majority', 'grow', { changes: 1, heartbeats: 1 }, 'commit is durable on a quorum'],
    [
      'late-configuration',
      'grow',
      { changes: 1 },
      'a configuration is in effect from when it is appended until it is cut',
    ],
    [
      'kept-configuration',
      'shrink',
      { changes: 1, elections: 1 },
      'equal encodings mean equal states',
    ],
    [
      'told-too-soon',
      'swap',
      { changes: 1, elections: 1 },
      'only a removed server believes that it is out',
    ],
    ['two-changes', 'shrink', { changes: 2 }, 'one change at a time'],
    [
      'early-change',
      'shrink',
      { changes: 1, elections: 1 },
      'no change before a commit in the current term',
    ],
    [
      'reads-one-majority',
      'change-reads',
      { elections: 1, reads: 1 },
      'no read older than an acknowledged write',
    ],
    [
      'tells-beyond-match',
      'conflict',
      { proposals: 1, heartbeats: 1, crashes: 1, duplicates: 1 },
      'state machine safety',
    ],
    ['no-joint', 'change-reads', { elections: 1 }, 'leader completeness'],
  ];

  t.same(
    [...new Set(planted.map(([name]) => name))].sort(),
    Object.keys(INSIDE).sort(),
    'every planted bug is covered',
  );

  for (const [name, familyName, budget, rule] of planted) {
    const { result } = run(getFamily(familyName), budget, await plant(name, INSIDE[name] ?? []));
    t.equal(
      result.found?.rule,
      rule,
      `${name} in ${familyName}: after ${result.states} states, ${Math.round(result.cpuMs)} ms of CPU`,
    );
  }
});

t.test('the exploration stops at the state limit and reports the unexplored states', (t) => {
  const { model, first } = begin(getFamily('election'), { elections: 2 });
  const result = explore(model, first, 1000);
  t.ok(
    result.states >= 1000 && result.states < 1100 && result.left > 0,
    `${result.states} states, ${result.left} left`,
  );
  t.end();
});

t.test('the incrementally updated hash equals the hash of the whole world', (t) => {
  for (const family of FAMILIES) {
    const { model, first } = begin(family, family.short);
    // Walk 400 steps. A row is an encoded world, and `take` is false for an action without effect.
    // The factor 7 only varies the choice of action, and a dead end leads back to the first world.
    let row = first;
    let wrong = 0;
    for (let step = 0; step < 400; step += 1) {
      model.open(row, 0, row.length);
      const ways = model.count();
      let reached: Int32Array | null = null;
      for (let at = 0; at < ways && reached === null; at += 1) {
        if (model.take((at + step * 7) % ways)) reached = model.next.slice(0, model.nextLength);
      }

      // `a` and `b` are the two halves of the hash. Opening a row computes them from scratch.
      const { a, b } = model;
      row = reached ?? first;
      model.open(row, 0, row.length);
      if (reached !== null && (model.a !== a || model.b !== b)) wrong += 1;
    }
    t.equal(wrong, 0, family.name);
  }
  t.end();
});

t.test('worlds are merged if and only if they differ only in server ids', (t) => {
  const whole = run({ ...getFamily('election'), symmetric: false }, { elections: 1, crashes: 1 });
  const folded = run(getFamily('election'), { elections: 1, crashes: 1 });

  t.equal(whole.result.depth, folded.result.depth);
  t.same([...whole.marks].sort(), [...folded.marks].sort());
  // Three servers can be numbered in six ways, so at most six worlds merge into one.
  const ratio = whole.result.states / folded.result.states;
  t.ok(
    ratio > 2.5 && ratio <= 6,
    `${whole.result.states} worlds, ${folded.result.states} after symmetry reduction`,
  );
  t.end();
});
