import type { Caller } from '../../../src/manager/shared/roles.ts';
import { CONDITIONS } from '../../../src/model/task.ts';
import { KIND_FILTERS } from '../../../src/model/tasks/kind.ts';
import { HANDED_BACK, PREFETCH_FEATURE } from '../../../src/model/tasks/prefetch.ts';
import type { VolumeRef } from '../../../src/model/volume.ts';
import { RELEASE_MARK } from '../../../src/model/worker-features.ts';
import type { BodyOf, RequestInput, ResponseOf } from '../../../src/protocol/http.ts';
import type { JsonRoute } from '../../../src/protocol/routes.ts';
import type { Assignment } from '../../../src/protocol/schemas/workers.ts';
import type { SimRandom } from '../../support/simulated/random.ts';

/** What a call may know: only what clients and workers were told. */
export interface Scene {
  readonly random: SimRandom;
  /** Milliseconds since 1970. */
  dateMs(): number;
  /** The last session of each node. */
  readonly sessions: Map<string, number>;
  /** The attempts that were assigned, and whose end was not reported. */
  readonly attempts: Map<number, Assignment & { readonly nodeId: string }>;
  readonly tokens: Caller[];
  /** The volumes that each node's worker was told to create, and not to delete. */
  readonly disks: Map<string, VolumeRef[]>;
  /** Reads the assignments of a session into `attempts`. */
  watch(nodeId: string, session: number): void;
}

export interface Call<Name extends JsonRoute> {
  /** How often it is made, relative to the others. */
  readonly weight: number;
  /** Returns a valid request, or null if there is nothing to ask for. */
  request(scene: Scene, draw: Draw): Partial<RequestInput<Name>> | null;
  onResponse?(scene: Scene, response: ResponseOf<Name>): void;
}

const QUEUES = ['a', 'b', 'default'];
const HANDLERS = ['a', 'b'];
const NODES = ['n1', 'n2', 'n3'];
const TASKS = ['t1', 't2', 't3', 't4', 't5', 't6', 't7', 't8'];
const WORKFLOWS = ['w1', 'w2', 'w3'];
const NAMES = ['x', 'y', 'z'];
const SCHEDULES = ['s1', 's2'];
const VOLUMES = ['a', 'b'];
const SERVICES = ['web', 'db'];
/** Large enough to be stored in a record of its own, even when compressed. */
const LARGE_TEXT = Array.from({ length: 3000 }, (_, at) => (at ** 3 % 99_991).toString(36)).join();
const TIMED_OUTPUT = { output: 'one\ntwo\n', outputTimes: [0, 1.7e12, 4, -20] };

type TaskRequest = BodyOf<'submitTask'>;
type Makers<Value> = { [Name in keyof Value]?: () => Exclude<Value[Name], undefined> };

/** Draws random parts of requests. They use only a few ids, so that calls affect each other. */
export class Draw {
  readonly #scene: Scene;
  readonly #random: SimRandom;
  /** How many of the optional fields a request has. It differs between seeds. */
  readonly #density: number;
  #newIds = 0;
  readonly #parents: string[] = [];
  readonly #sleeps: [string, string][] = [];
  #writes = 1;

  constructor(scene: Scene) {
    this.#scene = scene;
    this.#random = scene.random;
    this.#density = scene.random.pick([0.05, 0.12, 0.25]);
  }

  /** Picks one of the arguments. */
  one = <const Items extends unknown[]>(...items: Items): Items[number] => this.#random.pick(items);
  /** Makes 1 to `max` items. */
  many = <Item>(max: number, make: () => Item): Item[] =>
    Array.from({ length: this.#random.between(1, max) }, make);
  flag = (): boolean => this.#random.chance(0.5);
  duration = (): number => this.one(1000, 1000, 3000, 10_000, 3_600_000);
  date = (): number => Math.round(this.#scene.dateMs()) + this.duration();
  queue = (): string => this.one(...QUEUES);
  node = (): string => this.one(...NODES);
  schedule = (): string => this.one(...SCHEDULES);
  service = (): string => this.one(...SERVICES);
  volume = (): string => this.one(...VOLUMES);
  volumes = () => [
    { name: this.volume(), target: '/v', ...this.one({}, { readOnly: true }, { shared: true }) },
  ];

  /** What a worker declares: its volumes or, now and then, those of another disk. */
  disk = (nodeId: string): readonly VolumeRef[] =>
    this.#random.chance(0.2)
      ? this.one([], [{ name: this.volume(), id: 'copy' }])
      : (this.#scene.disks.get(nodeId) ?? []);

  /** Some of the fields, each with the given chance. */
  some<Value>(makers: Makers<Value>, chance = this.#density): Partial<Value> {
    const fields: Partial<Value> = {};
    for (const name in makers) if (this.#random.chance(chance)) fields[name] = makers[name]?.();
    return fields;
  }

  /** The id of a task, workflow, array or member that may exist. */
  taskId = (): string =>
    this.one(
      ...this.many(3, () => this.one(...TASKS)),
      this.one(...WORKFLOWS),
      `${this.one(...WORKFLOWS)}:${this.one(...NAMES)}`,
      `${this.one(...TASKS)}:${this.one(0, 1)}`,
      `new${Math.max(0, this.#newIds - this.one(0, 1, 2, 5))}`,
      this.one(...TASKS, ...Array.from(this.#scene.attempts.values(), ({ taskId }) => taskId)),
    );

  /** The id of a task that has asked for children, if there is one. */
  parentId = (): string => this.#parents.pop() ?? this.taskId();

  newId = (): string => `new${++this.#newIds}`;

  dependencies = (id: () => string) =>
    [...new Set(this.many(2, id))].map((id) => ({
      id,
      on: this.one('succeeded', 'succeeded', ...CONDITIONS),
    }));

  /** A task as a schedule can have it. */
  template(): Omit<TaskRequest, 'id' | 'runAt' | 'delay' | 'deadline' | 'startDeadline'> {
    const { one, duration } = this;
    const input = this.#random.chance(0.05)
      ? LARGE_TEXT
      : one(undefined, 1, 'a'.repeat(200), 'é'.repeat(200));
    return {
      ...(this.#random.chance(0.85)
        ? { run: { type: 'handler', name: one(...HANDLERS), input } }
        : { run: { type: 'exec', argv: ['true'] }, exclusive: this.flag() }),
      ...this.some<TaskRequest>({ preemptible: () => true }, 0.5),
      ...this.some<TaskRequest>({ group: () => one('g1', 'g2') }, 2 * this.#density),
      ...this.some<TaskRequest>({
        queue: this.queue,
        priority: () => one(-1, 1),
        volumes: this.volumes,
        resources: () => ({ slots: one(0, 2), cpuMillis: one(0, 500) }),
        constraints: () => [{ label: 'zone', operator: 'in', values: [one('east', 'west')] }],
        maxAttempts: () => one(1, 2, 20),
        maxLostAttempts: () => one(0, 1, 5),
        backoff: () => ({ delay: one(0, 1000, 3000) }),
        unique: () => ({
          key: one('k1', 'k2'),
          onConflict: one('reject', 'ignore', 'replace', 'coalesce'),
          ...(this.flag() && { ttl: duration() }),
          ...(this.#random.chance(0.2) && { maxWait: duration() }),
        }),
        labels: () => ({ team: one('red', 'blue') }),
        headers: () => ({ traceparent: one('first', 'second') }),
        allowFailure: this.flag,
        skipExitCodes: () => [1],
        timeout: duration,
        stopTimeout: duration,
        array: () => ({
          ...one(
            { from: 0, to: one(0, 2, 5) },
            { from: 0, to: one(0, 2, 5) },
            { inputs: one([], [1, 'two'], [LARGE_TEXT, null]) },
            { matrix: { A: ['1', '2'], B: one([], ['3']) } },
          ),
          ...(this.flag() && { maxParallel: one(1, 2) }),
        }),
      }),
      ...this.some<TaskRequest>({ devices: () => ({ gpu: 1 }) }, this.#density / 4),
    };
  }

  task = (): TaskRequest => ({
    id: this.flag() ? this.one(...TASKS) : this.newId(),
    ...this.template(),
    ...this.some<TaskRequest>({
      ...(this.flag() ? { delay: this.duration } : { runAt: this.date }),
      ...(this.flag() ? { deadline: this.date } : { startDeadline: this.date }),
      dependsOn: () => this.dependencies(this.taskId),
    }),
  });

  members = () =>
    NAMES.slice(0, this.one(1, 2, 3)).map((id, at) => ({
      id,
      ...this.template(),
      ...(at > 0 &&
        this.flag() && { dependsOn: this.dependencies(() => this.one(...NAMES.slice(0, at))) }),
    }));

  queueOptions = (): BodyOf<'upsertQueue'> => {
    const { one, duration } = this;
    const limits = {
      concurrency: () => one(1, 2, null),
      rateLimit: () => ({ max: one(1, 1, 3), per: duration() }),
    };
    const options = this.some<BodyOf<'upsertQueue'>>(
      {
        ...limits,
        perGroup: () => this.some(limits, 0.5),
        groupLimits: () => ({ [one('g1', 'g2')]: one(null, this.some(limits, 0.7)) }),
        ordered: this.flag,
        maxPending: () => one(3, 20, null),
        weight: () => one(1, 2),
        retention: () => ({ succeeded: one(0, 3000), failed: duration(), cancelled: duration() }),
        defaults: () => ({ maxAttempts: one(1, 3), priority: one(0, 1) }),
      },
      0.35,
    );
    return options.ordered ? { ...options, haltOnFailure: options.weight === undefined } : options;
  };

  scheduleOptions = (): Omit<BodyOf<'upsertSchedule'>, 'id'> => ({
    ...this.one({ every: this.one(2000, 10_000) }, { cron: '*/5 * * * * *' }, { at: this.date() }),
    ...(this.#random.chance(0.7)
      ? { task: this.template() }
      : { workflow: { tasks: this.members() } }),
    overlap: this.one('allow', 'skip', 'replace'),
    catchUp: this.one('latest', 'all', 'all'),
    ...this.some({ startWithin: this.duration }),
  });

  serviceOptions = () => ({
    command: [this.one('v1', 'v2')],
    ...this.one({}, { image: 'db' }, { image: 'db', mounts: [{ source: '/srv', target: '/srv' }] }),
    ...this.one({ replicas: this.one(1, 2) }, { mode: 'global' }, { exclusive: true }),
    update: {
      minHealthyTime: this.one(0, 1000),
      healthyDeadline: this.one(3000, 60_000),
      progressDeadline: this.one(1000, 60_000),
    },
    ...this.some({ volumes: this.volumes }, 0.2),
    ...this.some({ env: () => ({ PEER: `\${services.${this.service()}.http}` }) }, 0.1),
    ...this.some(
      {
        ports: () => [this.one('http', { name: 'http', static: 8080 })],
        files: () => [
          { target: '/a', content: this.one('1', '2'), ...this.one({}, {}, { mode: '0600' }) },
        ],
        dependsOn: () => [this.service()],
        beforeRollout: () => ({ command: ['migrate'] }),
        queue: this.queue,
        shutdownDelay: this.duration,
      },
      0.3,
    ),
    ...(this.#random.chance(0.3) && {
      ports: ['http'],
      route: this.one(
        { host: 'a.example' },
        { host: 'b.example' },
        { hosts: ['a.example', 'b.example'] },
      ),
    }),
  });

  #payload = () => JSON.stringify(this.one(1, LARGE_TEXT));

  #entry = () => ({
    kind: this.one('begin', 'step', 'failure', 'note'),
    name: this.one(...NAMES),
    payload: this.#payload(),
    seen: this.one(0, 2, 1000),
  });

  /** A write to a task's history. One write in four repeats the previous sequence number. */
  #write(taskId: string) {
    const waits = this.one([], [this.#wait()], [this.#wait()], [this.#wait()]);
    for (const { kind, name } of waits) if (kind === 'sleep') this.#sleeps.push([taskId, name]);
    this.#writes += this.one(0, 1, 1, 1);
    return {
      seq: this.#writes,
      entries: [...this.many(2, this.#entry), ...waits],
      values: this.one([], [{ name: this.one(...NAMES), payload: this.#payload(), seen: 0 }]),
    };
  }

  /** The task and the name of a sleep that may be open. */
  sleep = (): [string, string] => this.#sleeps.pop() ?? [this.taskId(), this.one(...NAMES)];

  #child = () => {
    const { array: _, ...child } = this.template();
    return child;
  };

  #wait = () => ({
    name: this.one(...NAMES),
    nonCancellable: this.one(false, false, true),
    ...this.one(
      { kind: 'sleep', delay: this.one(this.duration(), 600_000) },
      {
        kind: 'backoff',
        delay: this.duration(),
        totalDelay: 1000,
        ...(this.flag() && { postpone: this.one('queue', 'group') }),
        ...(this.flag() && { isPostponed: true }),
      },
      { kind: 'wait', ...(this.flag() && { delay: this.duration() }) },
      { kind: 'children', children: this.many(3, this.#child) },
      { kind: 'children', children: this.many(1, this.#child) },
    ),
  });

  /** Remembers the tasks that ask for children in these reports. */
  noteParents(items: BodyOf<'reportNode'>['items']): void {
    for (const item of items)
      if (JSON.stringify(item).includes('"children"')) this.#parents.push(item.taskId);
  }

  /** Like `report`, but a handler often writes to its history first. */
  reports(attempt: Assignment): BodyOf<'reportNode'>['items'] {
    const { taskId, epoch, run } = attempt;
    if (run.type !== 'handler' || !this.#random.chance(0.4)) return [this.report(attempt)];

    const write = this.#write(taskId);
    const first = { taskId, epoch, state: 'running', progress: null, write } as const;
    if (this.flag()) return [first, this.report(attempt)];

    this.#scene.attempts.delete(epoch);
    const next = epoch % 4 === 0 && { nextInputIndex: 0 };
    return [first, { taskId, epoch, state: 'released', suspend: { length: 1000, ...next } }];
  }

  /** Draws a report about the attempt. If the report ends the attempt, the scene forgets it. */
  report({
    taskId,
    epoch,
    instance,
    prefetched,
  }: Assignment): BodyOf<'reportNode'>['items'][number] {
    const { one } = this;
    const attempt = { taskId, epoch };
    if (this.#random.chance(instance === undefined ? 0.3 : 0.8)) {
      const running = { ...attempt, state: 'running', progress: null } as const;
      const health = one('starting', 'healthy', 'healthy', 'healthy', 'unhealthy', 'waiting');
      const imageDigest = one(
        `sha256:${'a'.repeat(64)}`,
        `sha256:${'b'.repeat(64)}`,
        `local:sha256:${'c'.repeat(64)}`,
      );
      const status = { health, message: null, host: 'host', restarts: one(0, 0, 1), imageDigest };
      return instance === undefined
        ? one(
            running,
            { ...running, progress: { fraction: 0.5, message: null } },
            { ...running, progress: { fraction: null, message: null, data: { done: one(1, 2) } } },
            { ...running, stuck: {} },
          )
        : { ...running, instance: { ...status, ports: { http: 80 } } };
    }

    this.#scene.attempts.delete(epoch);
    if (prefetched && this.flag())
      return { ...attempt, state: 'released', result: { error: HANDED_BACK } };
    return {
      ...attempt,
      ...one(
        { state: 'succeeded', ...(this.flag() && { result: TIMED_OUTPUT }) },
        { state: 'succeeded', result: { value: one(1, 2, 3, LARGE_TEXT) } },
        { state: one('succeeded', 'failed'), result: { value: LARGE_TEXT } },
        { state: 'failed', result: { error: 'broken', nonRetryable: this.flag() } },
        { state: 'failed', ...one({ rejected: true }, { lease: one('expired', 'held') }, {}) },
        { state: one('timedOut', 'cancelled', 'released') },
        { state: 'released', suspend: { length: one(0, 1000) } },
        { state: 'released', suspend: { length: 1000 } },
        { state: 'released', postpone: { delay: one(0, 1000, 3000), queue: this.flag() } },
        {
          state: one('released', 'failed'),
          postpone: { delay: one(0, 1000, 3000), queue: false, group: this.flag() },
        },
      ),
    };
  }
}

const byId = (id: string) => ({ params: { id } });
const attemptsOf = ({ attempts }: Scene, id: string) =>
  [...attempts.values()].filter(({ nodeId }) => nodeId === id);
const held = (scene: Scene, id: string) =>
  attemptsOf(scene, id).map(({ taskId, epoch }) => ({ taskId, epoch }));

/** The calls, by route. To cover a new route add a row; for a new option, a line in `Draw`. */
export const CALLS: { readonly [Name in JsonRoute]?: Call<Name> } = {
  submitTask: { weight: 17, request: (_, { task }) => ({ body: task() }) },
  submitTasks: {
    weight: 3,
    request(_, { one, many, task, newId }) {
      const first = task();
      const backlog = () => many(40, () => ({ id: newId(), run: first.run }));
      return { body: one(() => many(4, task), backlog)() };
    },
  },
  submitWorkflow: {
    weight: 6,
    request: (_, draw) => ({
      body: {
        id: draw.one(...WORKFLOWS, draw.newId()),
        tasks: draw.members(),
        ...draw.some({ parameters: () => ({ A: draw.one('1', '2') }) }),
        ...draw.some({
          dependsOn: () => draw.dependencies(draw.taskId),
          failFast: draw.flag,
          unique: () => ({ key: 'k3', onConflict: draw.one('ignore', 'replace', 'coalesce') }),
        }),
      },
    }),
  },
  cancelTask: {
    weight: 6,
    request: (_, { taskId, parentId, one, flag }) => ({
      ...byId(one(taskId, parentId)()),
      body: { force: flag() },
    }),
  },
  retryTask: {
    weight: 8,
    request: (_, { taskId, one }) => ({
      ...byId(taskId()),
      query: {
        dependents: one('report', 'retry'),
        checkpoints: one('keep', 'keep', 'keep', 'drop'),
      },
    }),
  },
  cancelTasks: {
    weight: 1,
    request: (_, { queue, one, flag }) => ({
      body: { filter: { queue: queue(), kind: one(...KIND_FILTERS) }, force: flag() },
    }),
  },
  retryTasks: {
    weight: 1,
    request: (_, { queue, one, flag }) => ({
      body: { filter: { queue: queue(), kind: one(...KIND_FILTERS) }, dependents: flag() },
    }),
  },
  retryNamedTasks: {
    weight: 1,
    request: (_, { taskId }) => ({ body: { ids: [taskId(), taskId()] } }),
  },
  updateTasks: {
    weight: 1,
    request: (_, { queue, one }) => ({
      body: { filter: { queue: queue() }, ...one({ priority: 2 }, { runAt: 'now' }) },
    }),
  },
  deleteTasks: {
    weight: 1,
    request: (_, { queue, one }) => ({
      body: { filter: { queue: queue(), kind: one(...KIND_FILTERS) } },
    }),
  },
  rerunTask: { weight: 2, request: (_, { taskId }) => ({ ...byId(taskId()), body: {} }) },
  signalTask: {
    weight: 4,
    request: (_, { taskId, one }) => ({
      ...byId(taskId()),
      body: {
        name: one(...NAMES),
        value: one(1, LARGE_TEXT),
        ...one({}, { requestId: one('r1', 'r2') }),
      },
    }),
  },
  wakeTask: {
    weight: 3,
    request(_, draw) {
      const [id, name] = draw.sleep();
      return { ...byId(id), body: { name } };
    },
  },
  listGroups: { weight: 1, request: (_, { one }) => byId(one(...QUEUES)) },
  getQueueHistory: { weight: 1, request: (_, { one }) => byId(one(...QUEUES)) },
  listCheckpoints: { weight: 1, request: (_, { taskId }) => byId(taskId()) },
  updateTask: {
    weight: 3,
    request: (_, { taskId, one, date }) => ({
      ...byId(taskId()),
      body: one({ priority: one(0, 2) }, { runAt: one('now', date()) }),
    }),
  },
  deleteTask: { weight: 5, request: (_, { taskId }) => byId(taskId()) },
  purgeTasks: {
    weight: 2,
    request: (_, draw) => ({
      body: {
        olderThan: draw.one(0, 3000),
        kind: draw.one(...KIND_FILTERS),
        ...draw.some({ queue: draw.queue, state: () => draw.one('failed', 'succeeded') }, 0.3),
      },
    }),
  },

  pause: { weight: 1, request: (_, draw) => ({ body: draw.some({ queue: draw.queue }, 0.8) }) },
  resume: { weight: 4, request: (_, draw) => ({ body: draw.some({ queue: draw.queue }, 0.7) }) },
  pauseGroup: {
    weight: 1,
    request: (_, { queue, one }) => ({ ...byId(queue()), body: { group: one('g1', 'g2') } }),
  },
  resumeGroup: {
    weight: 2,
    request: (_, { queue, one }) => ({ ...byId(queue()), body: { group: one('g1', 'g2') } }),
  },
  upsertQueue: {
    weight: 3,
    request: (_, { queue, queueOptions }) => ({ ...byId(queue()), body: queueOptions() }),
  },
  updateQueue: {
    weight: 2,
    request: (_, { queue, queueOptions }) => ({ ...byId(queue()), body: queueOptions() }),
  },
  resetQueue: { weight: 1, request: (_, { queue }) => byId(queue()) },

  upsertSchedule: {
    weight: 2,
    request: (_, draw) => ({ body: { id: draw.schedule(), ...draw.scheduleOptions() } }),
  },
  removeSchedule: { weight: 1, request: (_, { schedule }) => byId(schedule()) },
  pauseSchedule: { weight: 1, request: (_, { schedule }) => byId(schedule()) },
  resumeSchedule: { weight: 1, request: (_, { schedule }) => byId(schedule()) },
  triggerSchedule: {
    weight: 1,
    request: (_, { schedule, one, newId }) => ({
      ...byId(schedule()),
      body: { runId: one('r1', newId()) },
    }),
  },

  apply: {
    weight: 4,
    request: (_, draw) => ({
      query: draw.one(
        {},
        {},
        { replace: 'true' },
        { adopt: 'false' },
        { adopt: 'true', prune: 'true' },
      ),
      body: {
        ...draw.one({}, {}, { name: 'shop' }),
        services: { [draw.service()]: draw.serviceOptions() },
        ...draw.some({
          queues: () => ({ [draw.queue()]: draw.queueOptions() }),
          schedules: () => ({ [draw.schedule()]: draw.scheduleOptions() }),
        }),
        ...draw.one<object[]>(
          {},
          {},
          {},
          {},
          {
            name: 'shop',
            secrets: ['A', 'B'],
            registries: draw.one({}, { 'docker.io': { username: 'u', password: { secret: 'B' } } }),
            services: { [draw.service()]: { command: [draw.one('a', 'b')], secrets: ['A'] } },
          },
        ),
      },
    }),
  },
  scaleService: {
    weight: 1,
    request: (_, { service, one }) => ({ ...byId(service()), body: { replicas: one(0, 1, 3) } }),
  },
  restartService: {
    weight: 1,
    request: (_, { service, newId }) => ({ ...byId(service()), body: { requestId: newId() } }),
  },
  rollbackService: {
    weight: 1,
    request: (_, { service, one, newId }) => ({
      ...byId(service()),
      body: { requestId: newId(), ...one({}, { version: 1 }) },
    }),
  },
  rollbackApplication: {
    weight: 1,
    request: (_, { one, newId }) => ({
      ...byId('shop'),
      body: { requestId: newId(), ...one({}, {}, { to: 1 }) },
    }),
  },
  removeService: { weight: 1, request: (_, { service }) => byId(service()) },

  setSecrets: {
    weight: 1.5,
    request: (_, { one }) => ({
      body: { application: 'shop', values: { A: one('1', '2', '3', '4'), B: one('1', '2') } },
    }),
  },
  revertSecret: {
    weight: 0.5,
    request: (_, { one }) => ({ ...byId('shop:A'), body: { version: one(1, 2) } }),
  },
  removeSecret: { weight: 0.3, request: (_, { one }) => byId(one('shop:A', 'shop:B')) },

  putChannel: {
    weight: 0.3,
    request: (_, { one }) => ({
      body: { name: one('a', 'b'), format: one('slack', 'ntfy'), url: 'https://example.com' },
    }),
  },
  testChannel: { weight: 0.1, request: (_, { one }) => byId(one('a', 'b')) },
  removeChannel: { weight: 0.2, request: (_, { one }) => byId(one('a', 'b')) },
  muteChannels: { weight: 0.2, request: (_, { one }) => ({ body: { duration: one(0, '1h') } }) },

  createVolume: {
    weight: 0.5,
    request: (_, { volume, node }) => ({ ...byId(volume()), body: { nodeId: node() } }),
  },
  moveVolume: {
    weight: 0.5,
    request: (_, { volume, node, one }) => ({
      ...byId(volume()),
      body: { nodeId: node(), allowOutdated: one(true, true, false) },
    }),
  },
  deleteVolumeCopy: {
    weight: 0.1,
    request: (_, { volume }) => ({ ...byId(volume()), query: { copy: '1' } }),
  },
  deleteVolume: { weight: 0.5, request: (_, { volume }) => byId(volume()) },

  registerNode: {
    weight: 6,
    request(scene, draw) {
      const id = draw.node();
      const isRestart = scene.random.chance(0.3);
      return {
        body: {
          id,
          address: isRestart ? '10.0.0.2' : '10.0.0.1',
          incarnation: isRestart ? draw.newId() : 'first',
          held: isRestart ? [] : held(scene, id),
          capacity: { cpuMillis: 1000, memoryMiB: 1000, slots: draw.one(2, 4, 8) },
          volumes: draw.disk(id),
          labels: { zone: draw.one('east', 'west') },
          paused: scene.random.chance(0.1),
          capabilities: {
            programs: true,
            containers: true,
            handlers: HANDLERS,
            features: [RELEASE_MARK, PREFETCH_FEATURE],
            ...draw.some({ concurrency: () => ({ a: 1 }) }),
          },
          ...draw.some({ devices: () => ({ gpu: ['0'] }), stopping: draw.flag }, 0.2),
        },
      };
    },
    onResponse(scene, { id, session }) {
      scene.sessions.set(id, session);
      scene.watch(id, session);
    },
  },
  reportNode: {
    weight: 40,
    request(scene, draw) {
      const id = draw.node();
      const session = scene.sessions.get(id);
      if (session === undefined) return null;
      const items = attemptsOf(scene, id)
        .filter(draw.flag)
        .flatMap((attempt) => draw.reports(attempt));
      draw.noteParents(items);

      const volumes = (scene.disks.get(id) ?? []).map((volume) => ({
        ...volume,
        generation: (volume.generation ?? 0) + 1,
      }));
      scene.disks.set(id, volumes);

      const runTimes = HANDLERS.map((handler) => ({ handler, ms: draw.one(1, 1, 1000) }));
      return { ...byId(id), body: { session, items, volumes, runTimes } };
    },
  },
  renewLeases: {
    weight: 2,
    request(scene, { node }) {
      const id = node();
      return { ...byId(id), body: { attempts: held(scene, id) } };
    },
  },
  drainNode: {
    weight: 1,
    request: (_, draw) => ({
      ...byId(draw.node()),
      query: draw.some({ deadline: draw.duration }, 0.5),
    }),
  },
  undrainNode: { weight: 2, request: (_, { node }) => byId(node()) },
  removeNode: { weight: 0.5, request: (_, { node }) => byId(node()) },
  leaveNode: {
    weight: 0.5,
    request({ sessions }, { node }) {
      const id = node();
      return { ...byId(id), body: { session: sessions.get(id) ?? 1 } };
    },
  },

  createToken: {
    weight: 1,
    request: (_, draw) => ({
      body: {
        name: draw.one('ann', 'bob', 'eve'),
        role: draw.one('submit', 'operate', 'worker'),
        ...draw.some({ queues: () => [draw.queue()], ttl: draw.duration }, 0.5),
      },
    }),
    onResponse({ tokens }, { id, name, role, queues }) {
      tokens.push({
        name,
        role,
        token: id,
        boundTo: null,
        authorization: null,
        ...(queues && { queues }),
      });
    },
  },
  revokeToken: {
    weight: 0.5,
    request: ({ tokens }, { one }) => (tokens.length === 0 ? null : byId(one(...tokens).token)),
  },
  createLogin: { weight: 2, request: () => ({}) },
  updateSettings: {
    weight: 0.5,
    request: (_, { one }) => ({ body: { maxStateBytes: one(1 << 20, 1 << 30) } }),
  },
};
