/**
 * Takes every row of src/model/options/ from its flag or request to its view, and to wherever its
 * traits lead. A new row is covered without a change here.
 *
 * A *row* defines one option, such as `timeout`. A *view* is what the API returns. The *traits* of
 * a row say where else the option applies: in the worker's assignment (`toWorker`), in the defaults
 * of a queue (`queueDefault`), or in a service (`service`).
 */
import { Command } from 'commander';
import type { TSchema } from 'typebox';
import { Compile } from 'typebox/compile';
import {
  addFlags,
  type Flag,
  listFlags,
  parseFlags,
} from '../../../../src/cli/lib/flags/from-options.ts';
import { addTaskOptions, buildTaskRequest } from '../../../../src/cli/lib/tasks/flags.ts';
import { formatTaskDetail } from '../../../../src/cli/lib/text/describe.ts';
import { findGatedOption } from '../../../../src/cluster/commands/cluster-version.ts';
import { findTask, toAssignment } from '../../../../src/cluster/queries/views.ts';
import { parseService, toDefinition } from '../../../../src/manager/services/definition.ts';
import { parseOptions, timeMs } from '../../../../src/manager/tasks/options.ts';
import { taskId } from '../../../../src/model/ids.ts';
import {
  option,
  type Rows,
  type Syntax,
  versionsOf,
} from '../../../../src/model/options/option.ts';
import { QUEUE_ROWS } from '../../../../src/model/options/queue.ts';
import {
  CONTAINER_ROWS,
  PROGRAM_ROWS,
  SERVICE_CONTAINER_ROWS,
} from '../../../../src/model/options/run.ts';
import { SCHEDULE_ROWS } from '../../../../src/model/options/schedule.ts';
import { SERVICE_ROWS } from '../../../../src/model/options/service.ts';
import { REQUEST_ROWS } from '../../../../src/model/options/task.ts';
import { duration, list, map, object } from '../../../../src/model/options/types.ts';
import type { FullTask } from '../../../../src/model/task.ts';
import { QueueOptionsSchema, QueueViewSchema } from '../../../../src/protocol/schemas/queues.ts';
import { ScheduleBodySchema } from '../../../../src/protocol/schemas/schedules.ts';
import {
  type ServiceDefinition,
  ServiceDefinitionSchema,
} from '../../../../src/protocol/schemas/services.ts';
import { TaskRequestSchema } from '../../../../src/protocol/schemas/task-requests.ts';
import { TaskViewSchema } from '../../../../src/protocol/schemas/tasks.ts';
import t, { type Test } from '../../../support/exact-tap.ts';
import { VirtualCluster } from '../../../support/manager/virtual-cluster.ts';

/**
 * One value in three forms: as typed after a flag (null for a switch), as sent in a request, and as
 * shown in a view (if that differs from the request).
 */
type Sample = readonly [text: string | null, input: unknown, shown?: unknown];

const verbatim = (...values: (string | number)[]): Sample[] =>
  values.map((value) => [`${value}`, value]);
const DATE = '2040-01-01T00:00:00Z';
const CONSTRAINT = { label: 'zone', operator: 'exists' };
const VOLUME = { name: 'db', target: '/data', readOnly: true, shared: false };
const MOUNT = { source: '/a', target: '/b' };

/** A row gets the first of these that it accepts, and that is not its default. */
const SAMPLES: { readonly [Name in Exclude<Syntax, 'choice'>]: readonly Sample[] } = {
  boolean: [
    [null, true],
    ['false', false],
  ],
  constraint: [['zone', [CONSTRAINT], [{ ...CONSTRAINT, values: [] }]]],
  cpu: [['1.5', 1500]],
  device: [['gpu=2', { gpu: 2 }]],
  duration: [
    ['1m31s', '1m31s', 91_000],
    ['1.5s', '1.5s', 1500],
    ['2d', '2d', 172_800_000],
  ],
  entrypoint: [['sh', ['sh']]],
  exitCodes: [['64,78', [64, 78]]],
  id: verbatim('other'),
  integer: verbatim(7, 1, 1000),
  json: [
    ['{"timeout":"1s"}', { timeout: '1s' }, { timeout: 1000 }],
    [
      '{"a":{"concurrency":2}}',
      { a: { concurrency: 2 } },
      { a: { concurrency: 2, rateLimit: null } },
    ],
  ],
  mount: [['/a:/b', [MOUNT], [{ ...MOUNT, readOnly: false }]]],
  number: verbatim(0.5, 7),
  pair: [['A=1', { A: '1' }]],
  pattern: [['out/*', ['out/*']]],
  rate: [['5/1m', { max: 5, per: '1m' }, { max: 5, per: 60_000, burst: null }]],
  secret: [['KEY', ['KEY']]],
  signal: [['int', 'SIGINT']],
  size: [['1GiB', 1024]],
  text: verbatim('/path', 'word'),
  time: [[DATE, DATE, Date.parse(DATE)]],
  volume: [['db:/data:ro', [VOLUME]]],
};

const matches = (schema: object, value: unknown): boolean =>
  Compile(schema as TSchema).Check(value);

/** Returns a function that asserts that a value fits the schema, and returns the value. */
const createChecker = (schema: TSchema) => {
  const compiled = Compile(schema);
  return <Value>(t: Test, value: Value, title: string): Value => {
    t.same(compiled.Check(value) ? [] : compiled.Errors(value), [], `${title} fits its schema`);
    return value;
  };
};

function sampleOf({ name, row }: Flag) {
  const syntax = row.syntax as Syntax;
  const candidates =
    syntax === 'choice' ? verbatim(...(row.schema['enum'] as string[])) : SAMPLES[syntax];
  const found = candidates.find(
    ([, input]) =>
      input !== row.default && matches(row.schema, input) && !row.check?.(input, timeMs),
  );
  if (found === undefined) throw new Error(`no sample fits ${name}: add one to SAMPLES`);

  const [text, input, shown = input] = found;
  return { args: text === null ? [name] : [name, text], input, shown };
}

/** For example, `nest(['a', 'b'], 1)` is `{ a: { b: 1 } }`. */
const nest = (path: readonly string[], value: unknown): object =>
  path.reduceRight((inner, name) => ({ [name]: inner }), value) as object;
const valueAt = (from: unknown, path: readonly string[]): unknown =>
  path.reduce((value, name) => (value as Record<string, unknown>)[name], from);

const sim = await VirtualCluster.open();
const { replica } = sim.leader;
const call: VirtualCluster['call'] = (...args) => sim.wait(sim.call(...args) as never) as never;
const checkRequest = createChecker(TaskRequestSchema);
const checkView = createChecker(TaskViewSchema);
let nextId = 0;

async function submit(t: Test, request: object, title: string) {
  // A queue of its own, so that unique keys do not collide.
  const id = `t${nextId++}`;
  const body = checkRequest(t, { queue: id, ...request, id }, title);
  await call(sim.leader, 'submitTask', { body });

  const view = checkView(t, await call(sim.leader, 'getTask', { params: { id } }), title);
  const task = findTask(replica.state, taskId(id), replica.finished) as FullTask;
  const assignment = toAssignment(task, replica.readPayload);
  return { view, assignment };
}

/** Base requests, chosen so that any other option may be added to them. */
const PROGRAM = { run: { type: 'exec', argv: ['true'] }, exclusive: true };
const CONTAINER = { run: { type: 'container', image: 'alpine' } };
/** `flags` is `base` on the command line. `parents` is the path to the rows within a request. */
const KINDS = [
  { rows: REQUEST_ROWS, base: PROGRAM, flags: ['--exclusive'], parents: [] },
  { rows: PROGRAM_ROWS, base: PROGRAM, flags: [], parents: ['run'] },
  { rows: CONTAINER_ROWS, base: CONTAINER, flags: ['--image', 'alpine'], parents: ['run'] },
];

for (const { rows, base, flags, parents } of KINDS)
  for (const flag of listFlags(rows))
    t.test(`${[...parents, ...flag.path].join('.')} of a task (${base.run.type})`, async (t) => {
      const { args, input, shown } = sampleOf(flag);
      const path = [...parents, ...flag.path];
      const [name] = flag.path as [string];
      const { traits } = (rows as Rows)[name] as Rows[string];

      // If the option is a field of an object, the object's fields without a default are needed
      // too.
      const required = listFlags(rows).filter(
        (other) => other.path[0] === name && other.row.default === undefined,
      );
      const toOptions = (value: unknown): object => {
        if (flag.path.length === 1) return { [name]: value };
        const fields = required.map((other) => [other.path[1], sampleOf(other).input]);
        return { [name]: { ...Object.fromEntries(fields), ...nest(flag.path.slice(1), value) } };
      };
      const toRequest = (value: unknown): object =>
        parents.length === 0
          ? { ...base, ...toOptions(value) }
          : { ...base, run: { ...base.run, ...toOptions(value) } };

      // Set the option in a request, and then with its flag.
      const { view, assignment } = await submit(t, toRequest(input), 'the request');
      t.same(valueAt(view, path), shown, 'from a request');
      if (parents.length > 0 || traits.includes('toWorker'))
        t.same(valueAt(assignment, path), shown, 'in the assignment');

      const words = [...flags, ...required.flatMap((other) => sampleOf(other).args), ...args];
      const values = addTaskOptions(new Command()).parse(words, { from: 'user' }).opts();
      const fromFlag = await submit(t, buildTaskRequest(values, ['true'], String), 'the flag');
      t.same(valueAt(fromFlag.view, path), shown, 'from its flag');

      // The CLI's text must differ from that of a task without the option.
      const formatDetail = (task: typeof view) =>
        formatTaskDetail({ ...task, submittedAt: 0, pendingReason: null }, 0).replaceAll(
          task.id,
          'ID',
        );
      const usual = await submit(
        t,
        { run: base.run, exclusive: name !== 'exclusive' && base === PROGRAM },
        'no option',
      );
      t.not(formatDetail(view), formatDetail(usual.view), 'quorate tasks ID shows it');

      if (flag.row.syntax === 'duration' || flag.row.syntax === 'time')
        await t.rejects(call(sim.leader, 'submitTask', { body: toRequest('soon') }), {
          code: 'invalidRequest',
          message: new RegExp(`${path.join('\\.')}: "soon" is not a valid`),
        });

      if (traits.includes('queueDefault')) {
        const queue = `q${nextId}`;
        const body = { defaults: toOptions(input) };
        await call(sim.leader, 'upsertQueue', { params: { id: queue }, body });
        const inherited = await submit(t, { ...base, queue }, 'a task of the queue');
        t.same(valueAt(inherited.view, path), shown, 'from the defaults of its queue');
      }

      if (
        traits.includes('service') ||
        (rows === CONTAINER_ROWS && `${flag.path[0]}` in SERVICE_CONTAINER_ROWS)
      ) {
        const run = base === PROGRAM ? { command: ['true'] } : { image: 'alpine' };
        const definition = { ...run, exclusive: true, ...toOptions(input) };
        t.ok(matches(ServiceDefinitionSchema, definition), 'a service accepts it');
        const stored = toDefinition(parseService(replica, 'web', definition, null));
        t.same(valueAt(stored, flag.path), shown, 'in a service');
      }
    });

for (const flag of listFlags(QUEUE_ROWS))
  t.test(`${flag.path.join('.')} of a queue`, async (t) => {
    const { args, input, shown } = sampleOf(flag);
    const params = { id: `q${nextId++}` };
    const update = async (body: object) => {
      t.ok(matches(QueueOptionsSchema, body), 'the request fits its schema');
      const view = await call(sim.leader, 'updateQueue', { params, body });
      t.ok(matches(QueueViewSchema, view), 'the view fits its schema');
      return valueAt(view.settings, flag.path);
    };
    const fromFlags = (words: string[]) => {
      // The flags of a patch also accept `none`.
      const isPatch = true;
      const command = addFlags(new Command(), listFlags(QUEUE_ROWS), isPatch);
      return parseFlags(QUEUE_ROWS, command.parse(words, { from: 'user' }).opts(), isPatch);
    };

    // Only an ordered queue can halt.
    if (flag.key === 'haltOnFailure') await update({ ordered: true });
    // Only a queue with settings can share its limit.
    if (flag.key === 'limitedBy')
      await call(sim.leader, 'updateQueue', { params: { id: input }, body: { concurrency: 1 } });
    t.same(await update(nest(flag.path, input)), shown, 'from a request');
    t.same(await update(fromFlags([flag.name, 'none'])), flag.row.default, 'none removes it');
    t.same(await update(fromFlags(args)), shown, 'from its flag');
  });

t.test('the options of a service', async (t) => {
  for (const flag of listFlags(SERVICE_ROWS)) {
    const { input, shown } = sampleOf(flag);
    const given: ServiceDefinition = nest(flag.path, input);

    // Add the fields without which a nested option would be invalid.
    const healthCheck = { http: '/', ...given.healthCheck };
    const command = ['true'];
    const beforeRollout = { command, ...given.beforeRollout };
    const definition = { command, ports: ['http'], ...given, healthCheck, beforeRollout };

    t.ok(matches(ServiceDefinitionSchema, definition), flag.name);
    const stored = toDefinition(parseService(replica, 'web', definition, null));
    t.same(valueAt(stored, flag.path), shown, flag.name);
  }
});

t.test('the options of a schedule', async (t) => {
  // No general sample is a valid cron pattern or time zone.
  const { cron: _, timeZone: _zone, ...rows } = SCHEDULE_ROWS;
  for (const flag of listFlags(rows)) {
    const { input, shown } = sampleOf(flag);
    const trigger = flag.key === 'at' ? {} : { every: '1h' };
    const body = { id: `s${nextId++}`, task: CONTAINER, ...trigger, ...nest(flag.path, input) };

    t.ok(matches(ScheduleBodySchema, body), flag.name);
    const schedule = await call(sim.leader, 'upsertSchedule', { body });
    t.same(valueAt(schedule, flag.path), shown, flag.name);
  }
});

t.test('a row that names a later cluster version is rejected until then', async (t) => {
  const later = option(duration({ max: '1h' }), { default: 0, description: 'New', since: 99 });
  const rows = { outer: option(object({ later }), { default: {}, description: 'Old' }) };
  const request = { outer: { later: '1s' } };
  const versions = { options: versionsOf(rows) };

  t.same(findGatedOption(request, 98, versions), { option: 'outer.later', version: 99 });
  t.equal(findGatedOption(request, 99, versions), null);
  t.same(parseOptions(replica, rows, { outer: {} }), { outer: { later: 0 } });
  t.throws(() => parseOptions(replica, rows, request), { code: 'upgradeUnfinished' });
});

t.test('durations in a list or map are checked and converted too', async (t) => {
  const wait = duration({ max: '1h' });
  const rows = {
    all: option(list(wait, 9), { default: [], description: 'A list' }),
    each: option(map('^.*$', wait, 9), { default: {}, description: 'A map' }),
  };
  const parse = (request: object) => parseOptions(replica, rows, request);

  t.same(parse({ all: ['1s'], each: { a: '2s' } }), { all: [1000], each: { a: 2000 } });
  t.throws(() => parse({ all: [0, '2h'] }), { code: 'invalidRequest' });
  t.throws(() => parse({ each: { a: '2h' } }), { code: 'invalidRequest' });
});
