/**
 * The safety rules of `quorate cluster apply`, tested on its pure plan. test/e2e/installer has real
 * machines. In a story, a1 is an agent, m2 a manager and w3 a worker, and the first member leads.
 *
 * `members` are in the cluster, and `file` lists the machines of cluster.yaml (by default the
 * members). The cluster has lost contact with those in `down`, and SSH fails for those in
 * `unreached`. `facts` overrides what is found on a machine. Members run the release `OLD`, and
 * have run the prepare script "first". The step `update` rewrites files without a restart, and
 * `confirm` finishes an interrupted step.
 */

import { checkReplacedDisks } from '../../../../src/installer/machines/disks.ts';
import { planProbes } from '../../../../src/installer/machines/ports.ts';
import {
  describeInterruptions,
  type RunningTask,
} from '../../../../src/installer/plan/describe.ts';
import type { LedCluster, MachineFacts, Reached } from '../../../../src/installer/plan/facts.ts';
import { makePlan } from '../../../../src/installer/plan/make-plan.ts';
import t from '../../../support/exact-tap.ts';
import {
  EMPTY,
  formatStep,
  leaderless,
  NEW,
  OLD,
  STOPPED,
  type Story,
  toSituation,
  unit,
} from '../../../support/installer/cluster-story.ts';
import { containing } from '../../../support/pattern.ts';

/** The plan with its steps as text. Uploads and checks are left out, unless `allSteps`. */
function plan(story: Story, { allSteps = false } = {}) {
  const made = makePlan(toSituation(story));
  const steps = made.steps.filter(({ kind }) => allSteps || !['upload', 'check'].includes(kind));
  return { ...made, steps: steps.map(formatStep), refusal: made.refusals.join('\n') };
}

const refused = (text: string) => ({ steps: [], refusal: containing(text) });
const THREE_MANAGERS = { members: 'a1 a2 a3 w4' };
const FIVE_MANAGERS = { members: 'm1 m2 m3 m4 m5 w6' };

t.test(
  'a cluster is created only with --create, on machines that all answer and are empty',
  async (t) => {
    const file = 'w4 a1 a2 a3';
    t.match(plan({ file, create: true }), {
      steps: ['create a1', 'join a2', 'join a3', 'join w4'],
    });
    t.match(plan({ file: 'a1', create: true }), { steps: ['create a1'] });

    t.match(plan({ file }), refused('run the command with --create'));
    t.match(
      plan({ file, create: true, unreached: 'w4' }),
      refused('only if every machine answers'),
    );
    t.match(
      plan({ ...THREE_MANAGERS, create: true, facts: { a1: EMPTY } }),
      refused('exists already'),
    );

    const onlyWorker = {
      ...THREE_MANAGERS,
      cluster: leaderless(null),
      facts: { a1: EMPTY, a2: EMPTY, a3: EMPTY },
    };
    t.match(plan({ ...onlyWorker, create: true }), refused('exists already'));
    t.match(plan(onlyWorker), refused('restore a backup'));
  },
);

t.test('an interrupted creation continues on the machine on which it began', async (t) => {
  const file = 'a1 a2 a3';
  t.match(plan({ file, create: true, facts: { a2: { isFounding: true } } }), {
    steps: ['create a2', 'join a1', 'join a3'],
  });

  for (const create of [true, false])
    t.match(
      plan({
        file,
        members: 'a1',
        create,
        facts: { a1: { isCreating: true, hasJoinToken: true } },
      }),
      {
        steps: ['confirm a1', 'join a2', 'join a3'],
      },
    );
});

t.test('a second run plans nothing', async (t) => {
  t.match(plan({ ...THREE_MANAGERS, prepare: 'first' }, { allSteps: true }), {
    steps: [],
    refusals: [],
    skipped: [],
    notes: [],
  });
});

t.test('adding machines restarts no other machine', async (t) => {
  t.match(plan({ members: 'a1 w4', file: 'a1 a2 a3 w4 w5' }), {
    // w4 only gets the addresses of the new managers.
    steps: ['join a2', 'join a3', 'join w5', 'update w4'],
  });
});

t.test('a wiped machine joins, even if it is the first one', async (t) => {
  const story = { members: 'a2 a1 a3 w4', file: 'a1 a2 a3 w4', down: 'a1 w4' };
  t.match(plan({ ...story, facts: { a1: EMPTY, w4: EMPTY } }), { steps: ['join a1', 'join w4'] });
});

t.test('an empty machine cannot take the name or the address of a running member', async (t) => {
  const situation = toSituation({ ...THREE_MANAGERS, facts: { a2: EMPTY, w4: EMPTY } });
  const reached = situation.reached.map((machine) =>
    machine.facts.hasData ? machine : { ...machine, address: `1${machine.address}` },
  );

  t.match(makePlan({ ...situation, reached }).refusals, [
    containing('calls a2 is empty'),
    containing('calls w4 is empty'),
  ]);

  t.match(
    plan({ ...THREE_MANAGERS, file: 'a1 a2 m3' }),
    refused('has the address of the manager a3'),
  );
});

t.test('a machine that is unfit stops the run before any change', async (t) => {
  const cases: [Partial<MachineFacts>, string][] = [
    [{ hasSystemd: false }, 'not booted with systemd'],
    [{ system: 'Linux riscv64' }, 'only Linux on x86-64 and arm64'],
    [{ missingTools: ['tar'] }, 'needs: tar'],
    [{ freeMiB: { releases: 100, data: 9000 } }, '100 MiB free for /opt/quorate'],
    [{ freeMiB: { releases: 9000, data: 100 } }, '100 MiB free for /var/lib/quorate'],
    [{ clock: { minMs: 60_000, maxMs: 60_100 } }, 'The clock of w5 is'],
    [{ machineId: 'a1' }, 'a1 and w5 have the same /etc/machine-id'],
    [{ traces: ['/etc/quorate/worker.yaml'] }, 'made by hand'],
    [{ record: { name: 'w4', role: 'worker', cluster: 'ours' } }, 'was installed as w4'],
    [
      { record: { name: 'w5', role: 'agent', cluster: 'ours' } },
      'role of a machine cannot be changed',
    ],
  ];

  for (const [w5, text] of cases)
    t.match(plan({ ...THREE_MANAGERS, file: 'a1 a2 a3 w4 w5', facts: { w5 } }), refused(text));

  t.match(
    plan({ ...THREE_MANAGERS, facts: { a2: { clock: { minMs: -30_000, maxMs: 50 } } } }),
    { refusals: [] },
    'a slow connection is not a wrong clock',
  );
  t.match(
    plan({ ...THREE_MANAGERS, facts: { a2: { freeMiB: { releases: 1, data: 1 } } } }),
    { refusals: [] },
    'space is needed only for something new',
  );
});

t.test("a single machine's clock is compared with the clock of this computer", async (t) => {
  for (const ms of [86_400_000, -86_400_000])
    t.match(
      plan({ members: 'a1', facts: { a1: { clock: { minMs: ms, maxMs: ms } } } }),
      refused('The clock of this computer'),
    );
});

t.test('a wiped manager cannot return as a worker', async (t) => {
  const situation = toSituation({ ...THREE_MANAGERS, down: 'a3', facts: { a3: EMPTY } });
  const reached = situation.reached.map(
    (machine): Reached => (machine.name === 'a3' ? { ...machine, role: 'worker' } : machine),
  );

  t.match(makePlan({ ...situation, reached }).refusals, [containing('quorate managers remove a3')]);
});

t.test('machines of two clusters are refused', async (t) => {
  t.match(
    plan({ ...THREE_MANAGERS, facts: { a3: { cluster: 'theirs' } } }),
    refused('different clusters'),
  );
  t.match(
    plan({ ...THREE_MANAGERS, down: 'w4', facts: { w4: { cluster: 'theirs' } } }),
    refused('different clusters'),
  );
  // A worker that is connected belongs to this cluster, whatever its disk says.
  t.match(plan({ ...THREE_MANAGERS, facts: { w4: { cluster: 'before the restore' } } }), {
    refusals: [],
  });
});

t.test("a run needs a majority of the file's managers, and of the cluster's", async (t) => {
  t.match(plan({ ...THREE_MANAGERS, unreached: 'a2 a3' }), refused('Only 1 of the 3'));
  t.match(
    plan({ ...THREE_MANAGERS, file: 'a1' }),
    refused('missing from the file, or cannot be reached: a2, a3'),
  );
});

t.test('a stopped cluster is started together, on the release that it has', async (t) => {
  const facts = { a1: STOPPED, a2: unit('crashing'), a3: STOPPED };
  const story = { ...THREE_MANAGERS, cluster: leaderless(null), facts, release: NEW };
  t.match(plan(story, { allSteps: true }), { steps: ['start a1, a2, a3'], isPartial: true });

  const [step] = makePlan(toSituation(story)).steps;
  t.same(step?.kind === 'start' && step.starts.map(({ installation }) => installation.release), [
    OLD,
    OLD,
    OLD,
  ]);
});

t.test('recover is suggested only if most of the voters have empty disks', async (t) => {
  const cluster = leaderless('a1 a2 a3');
  t.match(
    plan({ ...THREE_MANAGERS, cluster, facts: { a2: EMPTY, a3: EMPTY } }),
    refused('quorate recover'),
  );

  /** In these stories, a majority of the voters may still have its data. */
  const others: Story[] = [
    { ...THREE_MANAGERS, cluster, facts: { a2: EMPTY }, unreached: 'a3' },
    { ...THREE_MANAGERS, cluster, facts: { a2: EMPTY, a3: STOPPED }, hasStartedManagers: true },
    { members: 'a1', file: 'a1 a2 a3', cluster: leaderless('a1') },
    {
      members: 'a1',
      file: 'a1 a2 a3',
      cluster: leaderless(null),
      facts: { a1: STOPPED },
      hasStartedManagers: true,
    },
  ];

  for (const story of others) {
    t.match(plan(story), refused('has no leader'));
    t.notMatch(plan(story).refusal, /recover/);
  }
  t.match(plan(others[0] as Story), refused('a3 cannot be reached'));
});

t.test('only machines whose running process differs from the file are restarted', async (t) => {
  t.match(plan({ ...THREE_MANAGERS, settings: { a2: { slots: '2' } } }, { allSteps: true }), {
    steps: ['check a2', 'restart a2'],
  });

  const edited = { release: OLD, settings: 'slots: 9\n' };
  t.match(plan({ ...THREE_MANAGERS, facts: { a2: { started: edited } } }), {
    steps: ['restart a2'],
  });
  t.match(plan({ ...THREE_MANAGERS, facts: { a2: { installed: edited } } }), {
    steps: ['update a2'],
  });
  t.match(plan({ ...THREE_MANAGERS, facts: { a2: { isEnabled: false } } }), {
    steps: ['update a2'],
  });
});

t.test(
  'an upgrade checks and saves first, then takes followers, the leader and workers',
  async (t) => {
    t.match(plan({ members: 'a2 w4 a1 a3', release: NEW }, { allSteps: true }), {
      steps: [
        'upload a2, w4, a1, a3',
        'check a2, w4, a1, a3',
        'backup',
        'restart a1',
        'restart a3',
        'restart a2',
        'restart w4',
      ],
    });

    t.match(plan({ ...THREE_MANAGERS, release: '0.5.0-cccc' }), refused('cannot read the data'));
    t.match(
      plan({ ...THREE_MANAGERS, release: '0.12.0-cccc' }),
      refused('Move the data with a backup'),
    );

    const clusterVersion = { number: 9, release: '0.12.0', next: null };
    t.match(plan({ ...THREE_MANAGERS, release: '0.12.0-cccc', clusterVersion }), { refusals: [] });
  },
);

t.test('a rolling upgrade cannot skip a release', async (t) => {
  const clusterVersion = { number: 9, release: '0.12.0', next: null };
  const runs = (release: string) => ({ started: { release, settings: '' } });
  const upgrade = (members: string, to: string, worker = runs('0.12.0-aaaa')) => {
    const facts = { a1: runs('0.13.0-aaaa'), w2: worker, a3: runs('0.12.0-aaaa') };
    return plan({ members, clusterVersion, facts, release: `${to}-cccc` });
  };

  t.match(upgrade('a1 w2', '0.14.0'), refused('beside 0.14.0: w2. Upgrade one release at a time'));
  t.match(upgrade('a1 w2', '0.15.1', runs('0.14.0-aaaa')), refused('beside 0.15.1: a1. Upgrade'));
  t.match(upgrade('a1 w2', '0.13.0'), { refusals: [] });
  t.match(upgrade('a1 w2', '0.14.0', runs('0.13.0-aaaa')), { refusals: [] });
  t.match(upgrade('a1 w2', '0.14.0', { ...runs('0.12.0-aaaa'), ...STOPPED }), { refusals: [] });
  t.match(upgrade('a3', '0.14.0'), { refusals: [] }, 'a single machine runs beside nothing');

  // 0.16.0 has no cluster version of its own, and counts as a release all the same.
  const fromOne = (from: string) => {
    const facts = { a1: runs(`${from}-aaaa`), w2: runs(`${from}-aaaa`) };
    return plan({ members: 'a1 w2', clusterVersion, facts, release: '0.16.0-cccc' });
  };
  t.match(fromOne('0.14.0'), refused('name 0.15.0 as the package first, and 0.16.0 in the next'));
  t.same(fromOne('0.15.0').refusals, []);
});

t.test(
  'the restart that an interrupted run has begun is confirmed before the next one',
  async (t) => {
    const rollback = { release: OLD, settings: '', services: {} };
    t.match(
      plan({ ...THREE_MANAGERS, facts: { a3: { rollback } }, settings: { a2: { slots: '2' } } }),
      {
        steps: ['confirm a3', 'restart a2'],
      },
    );
  },
);

t.test('a failed manager is repaired first, and no healthy one stops meanwhile', async (t) => {
  const story = { ...FIVE_MANAGERS, release: NEW, down: 'm3' };
  const rest = ['restart m2', 'restart m4', 'restart m5', 'restart m1', 'restart w6'];

  t.match(plan({ ...story, facts: { m3: STOPPED } }), { steps: ['backup', 'start m3', ...rest] });
  t.match(plan({ ...story, facts: { m3: EMPTY } }), { steps: ['backup', 'join m3', ...rest] });

  t.match(plan({ ...story, unreached: 'm3' }), {
    steps: [],
    skipped: [containing('m3 cannot be reached'), containing('these managers are down: m3')],
  });
  t.match(plan({ ...story, file: 'm1 m2 m4 m5 w6' }), {
    steps: [],
    skipped: [containing('down: m3')],
  });

  t.match(
    plan({ ...FIVE_MANAGERS, down: 'm3', unreached: 'm3', settings: { w6: { slots: '2' } } }),
    {
      steps: ['restart w6'],
    },
  );
});

t.test('an agent whose worker has failed restarts like a healthy manager', async (t) => {
  const situation = toSituation(THREE_MANAGERS);
  const cluster = situation.cluster as LedCluster;
  const nodes = cluster.nodes.filter(({ id }) => id !== 'a2');
  t.same(makePlan({ ...situation, cluster: { ...cluster, nodes } }).steps.map(formatStep), [
    'check a2',
    'restart a2',
  ]);
});

t.test('a restart that costs the majority is announced', async (t) => {
  const settings = { a1: { slots: '2' } };
  t.match(plan({ members: 'a1', settings }), { steps: ['restart a1 (outage)'] });
  t.match(plan({ members: 'a1', file: 'a1 a2', settings }), {
    steps: ['join a2', 'restart a1 (outage)'],
    notes: [containing('only 1 of them will vote')],
  });
  t.match(plan({ members: 'a1', file: 'a1 a2 a3', settings }), {
    steps: ['join a2', 'join a3', 'restart a1'],
  });
});

t.test('an unreachable worker is skipped, and blocks nothing', async (t) => {
  t.match(plan({ ...THREE_MANAGERS, release: NEW, unreached: 'w4', down: 'w4' }), {
    steps: ['backup', 'restart a2', 'restart a3', 'restart a1'],
    skipped: [containing('w4 cannot be reached over SSH (timeout)')],
  });
});

t.test('members are never removed or wiped, but reported', async (t) => {
  t.match(plan({ members: 'a1 a2 a3 m4 m5 w6', file: 'a1 a2 a3' }), {
    steps: [],
    skipped: [],
    notes: [
      containing('quorate managers remove m4'),
      containing('quorate managers remove m5'),
      containing('quorate nodes delete w6'),
    ],
  });

  t.match(plan({ ...THREE_MANAGERS, file: 'a1 a2 a3 w4 a5', facts: { a5: { hasData: true } } }), {
    steps: ['update w4'],
    skipped: [containing('a5 has been removed from the cluster')],
  });
});

t.test(
  'prepare runs on new machines, and everywhere when it has changed, without a restart',
  async (t) => {
    t.match(plan({ members: 'a1', file: 'a1 w2', prepare: 'first' }), {
      steps: ['prepare w2', 'join w2'],
    });

    t.match(
      makePlan(toSituation({ members: 'a1', file: 'a1 w2', prepare: 'second' })).steps.slice(0, 2),
      [
        { kind: 'prepare', isServing: true },
        { kind: 'prepare', isServing: false },
      ],
    );
    t.match(plan({ members: 'a1 w2', prepare: 'second' }), { steps: ['prepare a1', 'prepare w2'] });
  },
);

t.test('a changed prepare script reaches no healthy manager while another is down', async (t) => {
  const story = { ...THREE_MANAGERS, prepare: 'second', down: 'a2' };
  t.match(plan(story), { steps: ['prepare a2', 'start a2'], isPartial: true });

  t.match(plan({ ...story, unreached: 'a2' }), {
    steps: ['prepare w4'],
    skipped: [containing('a2 cannot be reached'), containing('The changes of a1, a3 must wait')],
  });
});

t.test('a machine without its data disk counts as unreachable, until it is given up', async (t) => {
  const diskless = { ...STOPPED, hasData: false, isDiskMissing: true };
  const story = { ...THREE_MANAGERS, down: 'a3', facts: { a3: diskless } };
  t.match(plan({ ...story, file: 'a1 a2 a3 w4 w5', settings: { a2: { slots: '2' } } }), {
    steps: ['join w5'],
    skipped: [
      /^a3 is skipped.*Is the disk mounted\?.*: quorate cluster apply c.yaml --replace-disk a3$/,
      containing('The changes of a2 must wait'),
    ],
  });

  t.match(plan({ ...story, replaceDisks: 'a3' }), { steps: ['join a3'], skipped: [] });
  t.match(
    plan({ members: 'a1', cluster: leaderless(null), create: true, facts: { a1: diskless } }),
    refused('Is the disk mounted?'),
  );

  const { reached } = toSituation({ ...story, replaceDisks: 'a3' });
  t.match(checkReplacedDisks(reached, ['a2', 'a3']), [containing('a2 has its data')]);
});

t.test('a machine gets the rule for needrestart without a restart', async (t) => {
  t.match(
    plan({ ...THREE_MANAGERS, facts: { a2: { hasNeedrestartRule: false } } }, { allSteps: true }),
    {
      steps: ['update a2'],
    },
  );
});

t.test('the workers restart after the only manager has got a new address', async (t) => {
  const story = { members: 'a1 w2 w3', moved: 'a1' };
  t.match(plan({ ...story, down: 'w3' }), {
    steps: ['restart a1 (outage)', 'start w3', 'restart w2'],
  });
  t.match(plan({ ...THREE_MANAGERS, moved: 'a1 a2 a3' }), {
    steps: ['restart a2', 'restart a3', 'restart a1', 'update w4'],
  });
});

t.test('a running manager that has lost its address is restarted if that can help', async (t) => {
  const cluster = leaderless(null);
  const story = { members: 'a1', moved: 'a1', cluster };
  t.match(plan(story), { steps: ['start a1'], isPartial: true });

  t.match(makePlan(toSituation({ ...story, release: NEW })).steps, [
    { starts: [{ installation: { release: OLD, settings: containing('10.0.1.1:7101') } }] },
  ]);

  t.match(plan({ ...THREE_MANAGERS, cluster, moved: 'a2 a3' }), { steps: ['start a2, a3'] });
  t.match(
    plan({ ...THREE_MANAGERS, cluster, moved: 'a1 a2 a3' }),
    refused('would not find each other'),
  );
});

t.test('a machine that the prepare script has rebooted comes back before the next', async (t) => {
  // An interrupted run has noted on a1 that it was preparing w4.
  const a1 = { preparing: { name: 'w4', checksum: 'second' } };
  const story = { ...THREE_MANAGERS, prepare: 'second', down: 'w4' };
  const rebooted = toSituation({ ...story, facts: { a1, w4: { rebootedFor: 'second' } } });
  t.match(makePlan(rebooted).steps.slice(0, 2), [
    { machine: { name: 'w4' }, hasRun: true, isServing: true },
    { machine: { name: 'a1' }, hasRun: false, isServing: true },
  ]);

  const absent = { ...story, facts: { a1 }, unreached: 'w4' };
  t.match(plan({ ...absent, release: NEW }), {
    steps: [],
    skipped: [containing('w4 cannot be reached'), containing('w4 has not come back')],
  });

  // The user can go on by changing the script, or by taking w4 out of the file.
  const steps = ['prepare a1', 'prepare a2', 'prepare a3'];
  t.match(plan({ ...absent, prepare: 'corrected' }), { steps });
  t.match(plan({ ...absent, file: 'a1 a2 a3' }), { steps });
});

t.test('the ports are probed in both directions, but only for new machines', async (t) => {
  const probe = (story: Story) =>
    planProbes(toSituation(story).reached).connections.map(
      ({ from, to, port }) => `${from.name} ${to.name}:${port}`,
    );

  t.same(probe(THREE_MANAGERS), []);
  t.same(probe({ members: 'a1 w3', file: 'a1 a2 w3' }), [
    'a1 a2:7101',
    'a1 a2:7201',
    'a2 a1:7101',
    'a2 a1:7201',
    'w3 a2:7101',
  ]);
});

t.test('the plan says what a restart interrupts', async (t) => {
  const task = (id: string, kind: string, type: string, more = {}) =>
    ({
      id,
      kind,
      run: { type },
      maxAttempts: 3,
      exclusive: false,
      volumes: [],
      ...more,
    }) as RunningTask;
  const volumes = [{ name: 'data' }];

  t.match(
    describeInterruptions([
      task('report', 'job', 'exec'),
      task('payment', 'job', 'handler', { maxAttempts: 1 }),
      task('1', 'instance', 'container', { serviceId: 'postgres', volumes }),
      task('2', 'instance', 'exec', { serviceId: 'files', volumes }),
      task('3', 'instance', 'container', { serviceId: 'lone', exclusive: true }),
      task('4', 'instance', 'exec', { serviceId: 'api' }),
    ]),
    [
      /run again.*: report$/,
      /will fail.*: payment$/,
      /will be down.*: files, lone$/,
      /will move.*: api$/,
    ],
  );
});
