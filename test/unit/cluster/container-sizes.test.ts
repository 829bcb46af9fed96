/**
 * From cluster version 6 on, all options of a container count towards the limit of the state.
 *
 * A `Story` applies each batch to a leader, a follower and a replica that restarts after every
 * batch, and compares each sum of sizes with a scan. `fill(factor)` limits the state to that
 * multiple of its present size.
 */

import { stateBytes } from '../../../src/cluster/state/usage.js';
import t from '../../exact-tap.js';
import { checkInvariants } from '../../invariants.js';
import { bare, submit } from './helpers.js';
import {
  add,
  array,
  cancel,
  deleteTask,
  job,
  type Options,
  program,
  putSchedule,
  putService,
  retry,
  S,
  STATE_FULL,
  Story,
  times,
  trigger,
  workflow,
} from './refusals/story.js';

const VERSION_5 = { number: 5, release: '0.8.0', next: null };
const RAISE = { type: 'setVersion', number: 6, release: '0.9.0' } as const;

const container = (options: object = {}): Options => ({
  run: { type: 'container', image: 'x', ...options },
});
const LONG_PATHS = times(50, (i) => `/dev/${i}`.padEnd(1000, 'x'));
/** The options of this container take a little more than 50,000 bytes. */
const LARGE = container({ tmpfs: LONG_PATHS });

function createAtVersion5(): Story {
  const cluster = new Story();
  for (const { state } of [cluster.leader, cluster.follower, cluster.restarted])
    state.version = VERSION_5;
  return cluster;
}

/** The size of a task with these container options, before and after the upgrade. */
function measure(options: object): { before: number; after: number } {
  const { state, apply } = bare();
  state.version = VERSION_5;
  apply(submit('a', container(options)));
  const before = state.usage.taskBytes;

  apply(RAISE);
  return { before, after: state.usage.taskBytes };
}

t.test('each list and map of a container counts, but only from version 6 on', async (t) => {
  const names = times(64, (i) => `name${i}`);
  const largeOptions = {
    extraHosts: names.map((name) => `${name}:10.0.0.1`),
    tmpfs: LONG_PATHS,
    capDrop: names,
    capAdd: names,
    devicePaths: LONG_PATHS,
    sysctls: Object.fromEntries(names.map((name) => [`net.${name}`, '1'])),
    groupAdd: names,
    containerLabels: { note: 'x'.repeat(4096) },
    ulimits: { core: 0, nofile: 1, nproc: 1, stack: 1 },
  };

  for (const [name, value] of Object.entries(largeOptions)) {
    const { before, after } = measure({ [name]: value });
    t.equal(before, 902, `with ${name}, version 5 counts what 0.8.0 counts`);
    t.ok(after > before + 1000, `version 6 counts ${name}`);
  }
});

t.test('a container with a few short options keeps its size', async (t) => {
  const { before, after } = measure({
    env: { LONG: 'x'.repeat(1000) },
    capDrop: ['ALL'],
    tmpfs: ['/run:size=64m'],
    extraHosts: ['db:host-gateway'],
    containerLabels: { team: 'shop' },
  });
  t.equal(after, before);
});

t.test('large options need room, however their tasks are created', async () => {
  const commands = [
    submit('a', LARGE),
    add(array('a', 2, LARGE)),
    add(workflow('a', job(':0', LARGE))),
    putSchedule({ task: array('', 2, container({ tmpfs: LONG_PATHS, devicePaths: LONG_PATHS })) }),
    trigger('a'),
    retry('cancelled'),
    { type: 'scaleService', id: 'web', replicas: 2 } as const,
  ];

  function leaveLittleRoom(cluster: Story): Story {
    cluster.accepts(
      submit('cancelled', LARGE),
      cancel('cancelled'),
      putSchedule({ task: job('', LARGE) }),
      putService('web', {}, { task: program(LARGE) }),
    );
    return cluster.configure({ maxStateBytes: stateBytes(cluster.state) + 40_000 });
  }

  const upgraded = leaveLittleRoom(new Story());
  for (const command of commands) {
    upgraded.refuses(command, STATE_FULL);
    leaveLittleRoom(createAtVersion5()).accepts(command);
  }
});

t.test('the upgrade counts existing work, which still runs and frees all its space', async (t) => {
  const cluster = createAtVersion5()
    .accepts(submit('a', LARGE), putSchedule({ task: job('', LARGE) }))
    .fill(9);
  const before = stateBytes(cluster.state);

  // In the batch of its submit, the array's elements are not tasks yet.
  cluster.accepts(add(array('many', 3, LARGE)), RAISE, RAISE);
  const growth = stateBytes(cluster.state) - before;
  t.equal(Math.floor(growth / 50_000), 6, 'a task, a schedule, a template and three elements');
  t.equal(stateBytes(cluster.restarted.state), stateBytes(cluster.state));

  cluster.refuses(submit('b'), STATE_FULL);
  cluster.one(submit('a', LARGE), 'existing');

  cluster.register('n', {
    capabilities: { programs: false, containers: true, handlers: [], features: ['engineOptions'] },
  });
  cluster.run('a').end('a', 'succeeded');

  cluster.accepts(cancel('many'), deleteTask('a'), { type: 'removeSchedule', id: S });
  for (const { state } of [cluster.leader, cluster.restarted])
    t.same([state.usage.taskBytes, state.graph.reservedBytes, state.schedules.bytes], [0, 0, 0]);
});

t.test(
  'the upgrade corrects the space that is reserved for the elements of an array',
  async (t) => {
    const { state, apply } = bare();
    state.version = VERSION_5;

    apply(add(array('many', 10_000, LARGE)), RAISE);
    t.ok(state.graph.reservedBytes > 5000 * 50_000);
    checkInvariants(state);
  },
);

t.test('a backlog far above the limit leaves a tenth of the limit to services', async (t) => {
  const cluster = createAtVersion5()
    .accepts(putService('web'), submit('backlog', container({ command: LONG_PATHS })))
    .fill(0.5);
  const startsInstance = (): boolean => cluster.state.tasks.has(cluster.addInstance('web'));

  t.notOk(startsInstance(), 'version 5 decides as 0.8.0 does');

  cluster.accepts(RAISE);
  const started = times(10, startsInstance);
  t.ok(started[0], 'version 6 starts the instance');

  const { usage, settings } = cluster.state;
  t.ok(usage.serviceTaskBytes <= settings.maxStateBytes / 10, 'but only within the reserve');
});
