/**
 * Every call takes its arguments as they are at the call. Each argument is a proxy that notes any
 * read after the call has returned, so no test needs to know which field could be read late.
 */
import { join } from 'node:path';
import { Readable } from 'node:stream';
import { copyRequest } from '../../../src/client/copy-request.ts';
import { copyValue } from '../../../src/client/copy-value.ts';
import {
  type ClientMiddleware,
  type HandlerContext,
  QuorateClient,
  type QuorateClientOptions,
} from '../../../src/index.ts';
import { listClassMembers } from '../../../src/model/util/class-members.ts';
import { problem } from '../../../src/protocol/errors.ts';
import { createTestCluster } from '../../../src/testing/index.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';

/** Calls `call` with watched arguments. `lateReads` gets the path of each read after its return. */
function callWatched<Result>(
  call: (...args: never[]) => Result,
  args: readonly unknown[],
  lateReads: string[],
): Result {
  let hasReturned = false;
  const watch = (value: unknown, path: string): unknown => {
    if (typeof value !== 'object' || value === null) return value;
    const note = (key: string | symbol): void => {
      if (hasReturned) lateReads.push(`${path}.${String(key)}`);
    };
    return new Proxy(value, {
      get(target, key) {
        note(key);
        return watch(Reflect.get(target, key), `${path}.${String(key)}`);
      },
      ownKeys(target) {
        note('*');
        return Reflect.ownKeys(target);
      },
    });
  };

  const result = call(...(args.map((value, index) => watch(value, `${index}`)) as never[]));
  hasReturned = true;
  return result;
}

const INPUT = { to: ['ann'] };
const OPTIONS = { unique: { key: 'k' }, labels: { a: 'b' }, backoff: { delay: 1 }, group: 'g' };
const TASK = { id: 'a', name: 'mail', input: INPUT, ...OPTIONS };
const TASKS = [TASK, { id: 'b', name: 'mail', array: { inputs: [INPUT] } }, { run: ['ls'] }];
const FILTER = { queue: 'q' };
const BY_IDS = { ids: ['a'] };
const WAIT = { timeout: '1m' };
const SERVICE = { run: ['serve'], env: { A: 'b' } };
const LIMITS = { rateLimit: { max: 1, per: '1s' } };

/** The arguments of each method that takes an object. */
const CALLS: Record<string, readonly unknown[]> = {
  submit: ['mail', INPUT, OPTIONS],
  submitMany: [TASKS],
  run: ['mail', INPUT, OPTIONS],
  getTask: ['a', { wait: 1 }],
  waitFor: ['a', WAIT],
  waitForLatest: ['a', WAIT],
  listTasks: [FILTER],
  countTasks: [FILTER],
  getTaskPage: [FILTER],
  scanTasks: [FILTER],
  getErrorGroups: [FILTER, { maxTasks: 5 }],
  logs: ['a', { last: 1 }],
  stream: ['a', { follow: false }],
  readFiles: ['a', {}],
  // In a folder that exists, the second call could find the unfinished files of the first.
  saveFiles: ['a', join(temporary(t), 'new'), {}],
  events: [{ types: ['taskFinished'], follow: false }],
  listAuditEvents: [FILTER],
  cancel: ['a', { reason: 'r' }],
  cancelTasks: [BY_IDS, { reason: 'r' }],
  retry: ['a', { fresh: true }],
  retryNamed: [['a'], { fresh: true }],
  retryTasks: [BY_IDS, { fresh: true }],
  rerun: ['a', { id: 'b' }],
  signal: ['a', 'go', INPUT, { requestId: 'r' }],
  updateTask: ['a', { priority: 1 }],
  updateTasks: [BY_IDS, { priority: 1 }, {}],
  deleteTasks: [BY_IDS, { dryRun: false }],
  purgeTasks: ['1h', FILTER],
  apply: [{ services: { web: SERVICE }, schedules: { s: { task: TASK } } }, { prune: false }],
  'queues.getHistory': ['q', {}],
  'queues.getGroups': ['q', { limit: 1 }],
  'queues.upsert': ['q', LIMITS],
  'queues.update': ['q', LIMITS],
  'queues.updateGroup': ['q', 'g', LIMITS],
  'queues.resume': ['q', { after: '1m' }],
  'schedules.list': [{ failing: true }],
  'schedules.upsert': ['s', { every: '1h', workflow: { tasks: TASKS, labels: { a: 'b' } } }],
  'schedules.run': ['s', { runId: 'r' }],
  'workflows.submit': [{ id: 'w', tasks: TASKS, labels: { a: 'b' } }],
  'workflows.get': ['w', { wait: 1 }],
  'workflows.list': [{ limit: 5 }],
  'workflows.listTasks': ['w', { state: 'failed' }],
  'services.upsert': ['web', SERVICE],
  'services.get': ['web', {}],
  'services.restart': ['web', { migrate: true }],
  'services.rollback': ['web', { to: 1 }],
  'services.exec': ['web', ['ls'], { stdin: 'text', terminal: { columns: 80, rows: 24 } }],
  'services.waitFor': ['web', { version: 1 }],
  'applications.rollback': ['shop', { to: 1 }],
  'applications.waitFor': ['shop', { deployment: 1 }],
  'volumes.move': ['v', 'n', { allowOutdated: true }],
  'volumes.backup': ['v', {}],
  'volumes.planRestore': ['v', { test: true }],
  'volumes.restore': [{ volumes: [{ name: 'v' }] }, { recoveryKeys: [], skipCheck: ['v'] }],
  'secrets.list': [{ application: 'shop' }],
  'secrets.set': ['shop', { A: 'b' }],
  'secrets.revert': ['shop', 'A', { to: 1 }],
  'backups.setStore': [{ to: 's3://b', keep: { last: 1 } }],
  'backups.list': [{ id: 'b' }],
  'channels.upsert': ['ops', { format: 'slack', alerts: ['a'] }],
  'nodes.list': [{ text: 'a' }],
  'nodes.drain': ['n', { wait: true }],
  'managers.move': ['m', { peer: 'a:1', api: 'a:2' }],
  'tokens.create': [{ name: 'a', role: 'submit', queues: ['q'] }],
  'ca.prune': [{ force: true }],
  'cluster.getThroughput': [{}],
  'cluster.getUsage': [{}],
  'cluster.updateSettings': [{ name: 'a' }],
  'cluster.verify': [{ wait: '1m' }],
};

/** The methods that take only texts, numbers and durations, and the members that are no calls. */
const WITHOUT_OBJECTS: Record<string, string> = {
  '': 'getSnapshot getTaskByKey explain listCheckpoints wake deleteTask close withoutLeader submitOne createTaskId compression',
  queues: 'list get getGroup reset pause pauseGroup resumeGroup',
  schedules: 'get delete pause resume',
  workflows: 'getGraph',
  services: 'list listEndpoints scale delete',
  applications: 'list get listDeployments delete',
  volumes: 'list listSetAside get create delete deleteCopy listBackups',
  secrets: 'delete',
  backups: 'getStore deleteStore create delete',
  channels: 'list test mute delete',
  nodes: 'get undrain delete',
  managers: 'list getMembership delete promote demote transferLeadership okToStop',
  tokens: 'whoAmI list revoke',
  ca: 'get rotate setRecoveryKey',
  cluster: 'get getAt getAlerts getLeader getOverview getSettings finishUpgrade pause resume',
};

/** Has enough fields to let each call reach its later requests. */
const RESPONSE = {
  id: 'a',
  taskId: 'a',
  state: 'succeeded',
  error: null,
  result: { value: 1 },
  done: true,
  lastScannedAt: null,
  ...Object.fromEntries(
    'tasks groups rejected events workflows schedules secrets backups nodes deployments'
      .split(' ')
      .map((name) => [name, []]),
  ),
};

function createClient(options: Partial<QuorateClientOptions> = {}): QuorateClient {
  const counts = new Map<string, number>();
  const call = async (_address: string, name: string, input: { body: unknown }) => {
    JSON.stringify(input);
    if (name === 'getLeader') {
      const leader = { serverId: 1, address: 'http://127.0.0.1:1' };
      const cluster = { id: 'c', timeline: 1 };
      return { kind: 'ok', response: { leader, term: 1, cluster, retryWindowMs: 60_000 } };
    }
    if (/^(pollWaits|continueExec|getLog|getFiles|getStream|listEvents)$/.test(name))
      return { kind: 'rejected', problem: problem('routeNotFound', name) };

    // Every list has two pages.
    counts.set(name, (counts.get(name) ?? 0) + 1);
    const cursor = counts.get(name) === 1 ? 'next' : null;
    const results = Array.isArray(input.body) ? input.body.map(() => RESPONSE) : [];
    return { kind: 'ok', response: { ...RESPONSE, cursor, results } };
  };
  const follow = async () => ({ kind: 'rejected', problem: problem('permissionDenied', 'events') });
  const transport = { call, follow, close: async () => {} } as never;
  return new QuorateClient({ managers: 'http://127.0.0.1:1', transport, ...options });
}

const getOwner = (client: QuorateClient, resource: string): object =>
  resource === '' ? client : Reflect.get(client, resource);

const slowMiddleware: ClientMiddleware = async (task, next) => next(await task);
const validate = async (value: unknown) => ({ value });
const handlers = {
  mail: { input: { '~standard': { version: 1, vendor: 'test', validate } }, run() {} },
} as never;
const SETUPS = { plain: {}, middleware: { middleware: [slowMiddleware] }, schema: { handlers } };

t.test('each method of the client is listed here', async (t) => {
  await using client = createClient();
  const resources = Object.keys(client).filter((name) => !['timeoutMs', 'caller'].includes(name));
  const unlisted = ['', ...resources].flatMap((resource) =>
    listClassMembers(getOwner(client, resource), 'all')
      .filter((name) => !WITHOUT_OBJECTS[resource]?.split(' ').includes(name))
      .filter((name) => name !== 'constructor')
      .map((name) => (resource === '' ? name : `${resource}.${name}`))
      .filter((name) => !(name in CALLS)),
  );
  t.same(unlisted, ['workflow'], 'the builder has its own test');

  t.same(listClassMembers(client.workflow(), 'all').sort(), [
    ...['add', 'addEach', 'cancel', 'constructor', 'definition', 'get', 'id', 'retry'],
    ...['submit', 'wait'],
  ]);
});

for (const [setup, options] of Object.entries(SETUPS)) {
  t.test(`no method reads an argument after it has returned: ${setup}`, async (t) => {
    const found: Record<string, string[]> = {};
    for (const [path, args] of Object.entries(CALLS)) {
      await using client = createClient(options);
      const [name = '', resource = ''] = path.split('.').reverse();
      const owner = getOwner(client, resource);
      const lateReads: string[] = [];

      // The second call has to wait for the first, which has the same group.
      const calls = [1, 2].map(() => {
        const result = callWatched(Reflect.get(owner, name).bind(owner), args, lateReads) as object;
        return Symbol.asyncIterator in result ? Array.fromAsync(result as never) : result;
      });
      const outcomes = await Promise.allSettled(calls);
      for (const outcome of outcomes)
        if (outcome.status === 'rejected' && outcome.reason.code === 'invalidRequest')
          throw outcome.reason;
      if (lateReads.length > 0) found[path] = [...new Set(lateReads)];
    }
    t.same(found, {});
  });

  t.test(`nor does the builder of a workflow: ${setup}`, async (t) => {
    await using client = createClient(options);
    const lateReads: string[] = [];
    const flow = callWatched(client.workflow.bind(client), ['w', { labels: {} }], lateReads);

    callWatched(flow.add.bind(flow), ['mail', INPUT, OPTIONS], lateReads);
    callWatched(flow.add.bind(flow), [{ run: ['ls'], dependsOn: [{ task: 'a' }] }], lateReads);
    callWatched(flow.addEach.bind(flow), ['mail', [INPUT], OPTIONS], lateReads);
    await flow.submit();
    await callWatched(flow.wait.bind(flow), [WAIT], lateReads);
    await callWatched(flow.cancel.bind(flow), [{ reason: 'r' }], lateReads);
    await callWatched(flow.retry.bind(flow), [{ afterRollback: true }], lateReads);
    t.same(lateReads, []);
  });

  t.test(`reused bytes, dates and instances are stored as they were: ${setup}`, async (t) => {
    await using cluster = await createTestCluster({ now: 1.99e12 });
    const client = cluster.createClient(options);
    class Mail {
      number = 0;
    }
    const [mail, bytes, runAt, unique] = [new Mail(), Buffer.of(0), new Date(0), { key: '' }];
    const flow = client.workflow('w');

    const submits = [1, 2].flatMap((number) => {
      mail.number = number;
      bytes[0] = number;
      runAt.setTime(2e12 + number - 1);
      unique.key = `k${number}`;
      flow.add('mail', bytes, { id: `${number}` });
      return [
        client.submit('mail', mail, { id: `mail${number}`, runAt, unique }),
        client.submitMany([{ id: `bytes${number}`, name: 'mail', input: bytes }]),
      ];
    });
    await Promise.all([...submits, flow.submit()]);

    t.match(await client.getTask('mail1'), {
      run: { input: { number: 1 } },
      runAt: 2e12,
      unique: { key: 'k1' },
    });
    for (const id of ['bytes1', 'w:1'])
      t.match(await client.getTask(id), { run: { input: Buffer.of(1) } });
  });
}

t.test('no call of a handler reads an argument after it has returned', async (t) => {
  const lateReads: string[] = [];
  let functions: string[] = [];
  const calls: Record<string, readonly unknown[]> = {
    progress: [INPUT],
    log: [INPUT],
    setCheckpoint: ['c', INPUT, { keepChunks: true }],
    step: ['s', () => {}, { backoff: { delay: 1 } }],
    waitForSignal: ['go', { timeout: 1 }],
    runChildren: ['kids', [{ name: 'child', input: INPUT, ...OPTIONS }], { results: true }],
    continueAsNew: [INPUT],
  };
  await using cluster = await createTestCluster({
    handlers: {
      child: (_: unknown, { emit }: HandlerContext) => callWatched(emit, [INPUT], lateReads),
      async parent(input: unknown, context: HandlerContext) {
        if (input !== null) return 'continued';
        functions = Object.keys(context).filter(
          (name) => typeof Reflect.get(context, name) === 'function',
        );
        for (const [name, args] of Object.entries(calls)) {
          const call = callWatched(Reflect.get(context, name), args, lateReads);
          await Promise.resolve(call).catch((error) => {
            if (error.code !== 'signalTimeout') throw error;
          });
        }
        return 'not continued';
      },
    },
  });

  const { id } = await cluster.client.submit('parent', null);
  await cluster.advance('1m');
  t.match(await cluster.client.getTask(id), { result: { value: 'continued' } });
  t.same(lateReads, []);
  t.same(
    functions.filter((name) => !(name in calls)),
    [
      'results',
      'streamResults',
      'sleep',
      'getFailedChildren',
      'nonCancellable',
      'getCheckpoint',
      'emit',
    ],
    'the child calls emit, and the others take no object',
  );
});

t.test('a worker keeps the labels that it was given', async (t) => {
  await using cluster = await createTestCluster();
  const labels = { zone: 'a' };
  const starting = cluster.startWorker({ handlers: { job() {} }, labels });
  labels.zone = 'b';
  await starting;
  t.match(await cluster.client.nodes.list(), [{ labels: { zone: 'a' } }]);
});

t.test('a workflow can depend on a handle, which is not copied', async (t) => {
  await using client = createClient();
  const handle = client.workflow('first').add('mail', null, { id: 'a' });
  t.same(client.workflow('second', { dependsOn: [handle] }).definition.dependsOn, ['first:a']);
});

t.test(
  "middleware gets a copy with its classes, and cannot change the caller's task",
  async (t) => {
    class Row {
      tags = ['a'];
      count(): number {
        return this.tags.length;
      }
    }
    const input = { row: new Row() };
    const convert: ClientMiddleware = (task, next) => {
      const { row } = (task.run as { input: typeof input }).input;
      row.tags.push('b');
      t.equal(row.count(), 2);
      return next(task);
    };

    await using client = createClient({ middleware: [convert] });
    await client.submit('mail', input);
    t.same(input.row.tags, ['a']);
  },
);

t.test('an instance with a private method is copied, and its methods still work', async (t) => {
  class Mail {
    to = 'ann';
    #sign(): string {
      return 'us';
    }
    getSender(): string {
      return this.#sign();
    }
  }
  const mail = new Mail();
  const copy = copyValue(mail);
  mail.to = 'bob';

  t.ok(copy instanceof Mail);
  t.same([JSON.stringify(copy), copy.getSender()], ['{"to":"ann"}', 'us']);
});

t.test('middleware converts a value with toJSON as if it had the original', async (t) => {
  const cents = new WeakMap<object, number>();
  class Price {
    readonly currency = 'EUR';
    constructor() {
      cents.set(this, 5);
    }
    toJSON(): object {
      return { currency: this.currency, cents: cents.get(this) };
    }
  }
  class Row {
    number = 1;
    toJSON(): number {
      return this.number;
    }
  }
  const loadRelation = (): never => {
    throw new Error('the relation is not loaded');
  };
  function toJSON(this: { price: Price }): object {
    return [this.price];
  }
  const price = new Price();
  const input = {
    order: Object.assign(new Row(), { price, toJSON }),
    user: Object.defineProperty({ password: 'secret' }, 'toJSON', { value: () => 'ann' }),
    users: Object.assign([{ password: 'secret' }], { toJSON: () => ['ann'] }),
    price,
    lazy: Object.defineProperty(new Row(), 'posts', { enumerable: true, get: loadRelation }),
    reused: new Row(),
  };
  const expected = JSON.parse(JSON.stringify(input));
  const convert: ClientMiddleware = (task, next) =>
    next({ ...task, run: JSON.parse(JSON.stringify(task.run)) });

  await using cluster = await createTestCluster();
  const flow = cluster.createClient({ middleware: [convert] }).workflow('w');
  flow.add('mail', input, { id: 'a' });
  input.reused.number = 2;
  await flow.submit();
  t.match(await cluster.client.getTask('w:a'), { run: { input: expected } });
});

t.test("middleware can read the columns that a row's proxy provides", async (t) => {
  const row = new Proxy(
    { columns: { id: 7 }, toJSON: () => 'row' },
    { get: (target, key) => Reflect.get(target, key) ?? Reflect.get(target.columns, key) },
  );
  t.equal(Reflect.get(copyValue({ row }).row, 'id'), 7);
});

t.test('the builder of a workflow does not send what a hidden toJSON leaves out', async (t) => {
  await using client = createClient();
  const flow = client.workflow();
  flow.add('mail', Object.defineProperty({ password: 'secret' }, 'toJSON', { value: () => ({}) }));
  await t.rejects(flow.submit(), { name: 'InvalidInputError' });
});

t.test('a frozen task may compute its run in a getter', async (t) => {
  await using client = createClient();
  const task = {
    id: 'a',
    labels: { a: 'b' },
    get run() {
      return { type: 'exec' as const, argv: ['ls'] };
    },
  };
  await t.resolves(client.submit(Object.freeze(task)));
});

t.test('raw JSON stays raw in a copy', async (t) => {
  const value = { price: JSON.rawJSON('1.10') };
  t.equal(JSON.stringify(copyValue(value)), '{"price":1.10}');
  t.equal(JSON.stringify(copyRequest(value)), '{"price":1.10}');
});

t.test('the copy of a subclass of a built-in class has its fields and methods', async (t) => {
  class ZonedDate extends Date {
    readonly zone = { name: 'Asia/Tokyo' };
  }
  class Rows extends Array<number> {
    readonly command = 'SELECT';
  }
  class Tally extends Map<string, number> {
    #sum(): number {
      return this.values().reduce((sum, count) => sum + count, 0);
    }
    getTotal(): number {
      return this.#sum();
    }
  }
  class Page extends Array<number> {
    readonly #number = 3;
    getNumber(): number {
      return this.#number;
    }
  }
  const value = { at: new ZonedDate(5), rows: Rows.of(1), tally: new Tally([['a', 2]]) };
  const copy = copyValue(value);
  value.at.zone.name = 'UTC';
  value.rows.push(2);

  t.same([+copy.at, copy.at.zone.name], [5, 'Asia/Tokyo']);
  t.same([[...copy.rows], Reflect.get(copy.rows, 'command')], [[1], 'SELECT']);
  t.equal(copy.tally.getTotal(), 2);
  t.equal(copyValue(new Page()).getNumber(), 3);
});

t.test('a copy has its own containers, and shares what cannot be copied', async (t) => {
  class Money {
    readonly currency = 'EUR';
    readonly #cents = 5;
    toJSON(): number {
      return this.#cents;
    }
  }
  const copied = {
    date: new Date(1),
    map: new Map([['a', [1]]]),
    set: new Set([1]),
    bytes: Buffer.of(1),
    floats: Float64Array.of(1),
    url: new URL('http://localhost/a'),
    bare: Object.create(null),
    ...JSON.parse('{"__proto__": {"a": 1}}'),
  };
  const shared = {
    money: new Money(),
    signal: AbortSignal.abort(),
    stream: new Readable(),
    t() {},
  };
  const value = { copied, shared, self: {} };
  value.self = value;

  const copy = copyValue(value);
  t.equal(copy.self, copy);
  t.same(copy.copied, copied);
  for (const key of Object.keys(copied)) t.not(copy.copied[key], copied[key], key);
  for (const [key, part] of Object.entries(shared))
    t.equal(Reflect.get(copy.shared, key), part, key);
});

t.test('a workflow whose tasks are an object is refused with a reason', async (t) => {
  const client = new QuorateClient({ managers: ['127.0.0.1:1'] });
  t.teardown(() => client.close());
  await t.rejects(client.workflows.submit({ tasks: { build: { name: 'make' } } } as never), {
    code: 'invalidRequest',
    message: /tasks.*must be an array/,
  });
});
