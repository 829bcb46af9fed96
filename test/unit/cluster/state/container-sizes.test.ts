/**
 * All options of a container count towards the limit of the state.
 *
 * A `Story` applies each batch to a leader, a follower and a replica that restarts after every
 * batch, and compares each sum of sizes with a scan. `fill(factor)` limits the state to that
 * multiple of its present size.
 */

import { stateBytes } from '../../../../src/cluster/state/usage.ts';
import { RELEASE_MARK } from '../../../../src/model/worker-features.ts';
import { bare, submit } from '../../../support/cluster/replicas.ts';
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
} from '../../../support/cluster/story.ts';
import t from '../../../support/exact-tap.ts';
import { checkInvariants } from '../../../support/invariants/state.ts';

const container = (options: object = {}): Options => ({
  run: { type: 'container', image: 'x', ...options },
});
const LONG_PATHS = times(50, (i) => `/dev/${i}`.padEnd(1000, 'x'));
/** The options of this container take a little more than 50,000 bytes. */
const LARGE = container({ tmpfs: LONG_PATHS });

/** The size of a task with these container options. */
function measure(options: object): number {
  const { state, apply } = bare();
  apply(submit('a', container(options)));
  return state.usage.taskBytes;
}

t.test('each list and map of a container counts', async (t) => {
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

  t.equal(measure({}), 902, 'managers of the previous release count the same');
  for (const [name, value] of Object.entries(largeOptions))
    t.ok(measure({ [name]: value }) > measure({}) + 1000, name);
});

t.test('a container with a few short options keeps its size', async (t) => {
  const env = { LONG: 'x'.repeat(1000) };
  const bytes = measure({
    env,
    capDrop: ['ALL'],
    tmpfs: ['/run:size=64m'],
    extraHosts: ['db:host-gateway'],
    containerLabels: { team: 'shop' },
  });
  t.equal(bytes, measure({ env }));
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

  const cluster = leaveLittleRoom(new Story());
  for (const command of commands) cluster.refuses(command, STATE_FULL);
});

t.test('large containers count in every form, and free all their space', async (t) => {
  const cluster = new Story().accepts(
    submit('a', LARGE),
    putSchedule({ task: job('', LARGE) }),
    add(array('many', 3, LARGE)),
  );

  const bytes = stateBytes(cluster.state);
  t.equal(Math.floor(bytes / 50_000), 6, 'a task, a schedule, a template and three elements');
  t.equal(stateBytes(cluster.restarted.state), bytes);

  cluster.register('n', {
    capabilities: { programs: false, containers: true, handlers: [], features: [RELEASE_MARK] },
  });
  cluster.run('a').end('a', 'succeeded');

  cluster.accepts(cancel('many'), deleteTask('a'), { type: 'removeSchedule', id: S });
  for (const { state } of [cluster.leader, cluster.restarted])
    t.same([state.usage.taskBytes, state.graph.reservedBytes, state.schedules.bytes], [0, 0, 0]);
});

t.test('an array reserves space for the options of its elements', async (t) => {
  const { state, apply } = bare();

  apply(add(array('many', 10_000, LARGE)));
  t.ok(state.graph.reservedBytes > 5000 * 50_000);
  checkInvariants(state);
});

t.test('a backlog far above the limit leaves a tenth of the limit to services', async (t) => {
  const cluster = new Story()
    .accepts(putService('web'), submit('backlog', container({ command: LONG_PATHS })))
    .fill(0.5);
  const startsInstance = (): boolean => cluster.state.tasks.has(cluster.addInstance('web'));

  const started = times(10, startsInstance);
  t.ok(started[0], 'an instance starts');

  const { usage, settings } = cluster.state;
  t.ok(usage.serviceTaskBytes <= settings.maxStateBytes / 10, 'but only within the reserve');
});
