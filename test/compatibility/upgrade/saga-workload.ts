/** Sagas that begin on one release and end on the other. Their effects in a file decide the test. */
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import type { QuorateClient, TaskView } from '../../../src/client/index.ts';
import type { Test } from '../../support/exact-tap.ts';
import { createWait } from '../../support/wait.ts';
import { type Release, readReleaseNumber, toOtherRelease } from './machine.ts';
import type { SagaEffect, Trip } from './saga-handlers.ts';

/** A task's queue has the name of its handler. */
export const SAGA_QUEUE = 'trip';

const BEFORE_WAIT = ['flight', 'hotel', 'car'];
const BEFORE_OBSTACLE = ['undo boat', 'undo car', 'undo seat'];
const FROM_OBSTACLE = ['undo hotel', 'undo flight'];
const BOOKINGS = [...BEFORE_WAIT, 'boat'];
const UNDOS = [...BEFORE_OBSTACLE, ...FROM_OBSTACLE];

/** One state in which a change of release can find a saga. */
interface Crossing {
  readonly trip: Trip;
  readonly options?: object;
  /** The effects on the first release, and the state in which the saga then stays. */
  readonly before: readonly string[];
  readonly hasStopped: (task: TaskView) => boolean;
  readonly resume?: (client: QuorateClient, id: string) => Promise<unknown>;
  /** The effects on the second release, and the task's final `state`. */
  readonly after: readonly string[];
  readonly state: TaskView['state'];
}

const WAITING = {
  before: BEFORE_WAIT,
  hasStopped: ({ state }: TaskView) => state === 'pending',
};
const BEING_UNDONE = {
  before: [...BOOKINGS, ...BEFORE_OBSTACLE, 'obstacle'],
  hasStopped: ({ undo }: TaskView) => undo === 'running',
  after: FROM_OBSTACLE,
  state: 'failed',
} as const;

const CROSSINGS: Record<string, Crossing> = {
  'sleeps, and then succeeds': {
    ...WAITING,
    trip: { wait: 'sleep' },
    resume: (client, id) => client.wake(id, 'nap'),
    after: ['boat'],
    state: 'succeeded',
  },
  'waits for a signal, and then fails': {
    ...WAITING,
    trip: { wait: 'signal', fails: true },
    resume: (client, id) => client.signal(id, 'go', null),
    after: ['boat', ...UNDOS],
    state: 'failed',
  },
  'waits for a signal, and is cancelled': {
    ...WAITING,
    trip: { wait: 'signal' },
    resume: (client, id) => client.cancel(id),
    after: UNDOS.slice(1),
    state: 'cancelled',
  },
  'is interrupted in an undo': { ...BEING_UNDONE, trip: { fails: true, obstacle: 'hang' } },
  'keeps retrying an undo': {
    ...BEING_UNDONE,
    trip: { fails: true, obstacle: 'outage' },
    // The retry only cuts a long backoff short, and is refused if the saga has continued already.
    resume: (client, id) => client.retry(id).catch(() => {}),
  },
  'is outstanding, and is retried': {
    ...BEING_UNDONE,
    trip: { fails: true, obstacle: 'bug' },
    hasStopped: ({ undo }) => undo === 'outstanding',
    resume: (client, id) => client.retry(id),
  },
};

const until = createWait({ withinMs: 180_000, everyMs: 200 });

export const pinTo = (node?: string) => ({
  constraints: node ? [{ label: 'node.id', operator: 'in' as const, values: [node] }] : [],
});

/** Reads the effects of all machines below `folder`. */
export function readSagaFile(folder: string): string {
  const path = join(folder, 'saga-effects');
  return existsSync(path) ? readFileSync(path, 'utf8') : '';
}

export class SagaWorkload {
  client: QuorateClient;
  readonly #readFile: () => string;
  /** The sagas that are waiting for the next change of release. */
  #stopped: { id: string; what: string; crossing: Crossing; first: Release }[] = [];
  /** The effects that each saga of the load must have, by its id. */
  readonly #load = new Map<string, readonly string[]>();

  constructor(client: QuorateClient, readFile: () => string) {
    this.client = client;
    this.#readFile = readFile;
  }

  #readEffects(): SagaEffect[] {
    const lines = this.#readFile().split('\n').slice(0, -1);
    return lines.map((line) => JSON.parse(line));
  }

  listEffects(id: string): string[] {
    const effects = this.#readEffects();
    return effects.filter(({ taskId }) => taskId === id).map(({ name }) => name);
  }

  async untilTask(id: string, what: string, test: (task: TaskView) => boolean): Promise<TaskView> {
    let task: TaskView | null = null;
    const look = async () => {
      task = await this.client.getTask(id);
      return test(task) && task;
    };
    return until(`${id}, which ${what}`, look, () => JSON.stringify(task));
  }

  untilEnded(id: string): Promise<TaskView> {
    return this.untilTask(id, 'must end', ({ finishedAt }) => finishedAt !== null);
  }

  async untilEffect(id: string, name: string): Promise<void> {
    await until(`the effect '${name}' of ${id}`, () => this.listEffects(id).includes(name));
  }

  /** Submits a saga that succeeds, and a saga that is undone. */
  async addLoad(node?: string): Promise<void> {
    for (const fails of [false, true]) {
      const { id } = await this.client.submit('trip', { fails }, pinTo(node));
      this.#load.set(id, fails ? [...BOOKINGS, ...UNDOS] : BOOKINGS);
    }
  }

  /** Brings a saga into each state of `CROSSINGS`, on a worker that runs the release `first`. */
  async begin(first: Release, node?: string): Promise<void> {
    const beginOne = async ([what, crossing]: [string, Crossing]): Promise<void> => {
      const trip: Trip = { ...crossing.trip, first: readReleaseNumber(first) };
      const { id } = await this.client.submit('trip', trip, {
        ...pinTo(node),
        ...crossing.options,
      });
      await this.untilEffect(id, crossing.before.at(-1) as string);
      await this.untilTask(id, what, crossing.hasStopped);
      this.#stopped.push({ id, what, crossing, first });
    };
    await Promise.all(Object.entries(CROSSINGS).map(beginOne));
  }

  /** Lets those sagas end, once their workers run the other release. No effect may repeat. */
  async resume(t: Test): Promise<void> {
    const sagas = this.#stopped;
    this.#stopped = [];
    for (const { id, crossing } of sagas) await crossing.resume?.(this.client, id);

    for (const { id, what, crossing, first } of sagas) {
      const { state, undo } = await this.untilEnded(id);
      const effects = this.#readEffects()
        .filter(({ taskId }) => taskId === id)
        .map(({ name, version }) => `${name} on ${version}`)
        .filter((effect, index, all) => !isAnotherTry(effect, all[index - 1]));
      const expected = {
        state: crossing.state,
        undo: crossing.state === 'succeeded' ? undefined : 'done',
        effects: [...on(first, crossing.before), ...on(toOtherRelease(first), crossing.after)],
      };
      t.same({ state, undo, effects }, expected, `a saga of the ${first} release ${what}`);
    }
  }

  /** Waits for the sagas of `addLoad`, and compares their effects. */
  async judgeLoad(t: Test): Promise<void> {
    const tasks: TaskView[] = [];
    for (const id of this.#load.keys()) tasks.push(await this.untilEnded(id));

    const allEffects = this.#readEffects();
    const faults = tasks.flatMap((task) => {
      const effects = allEffects.filter(({ taskId }) => taskId === task.id);
      const names = dropInterrupted(effects, task).map(({ name }) => name);
      const expected = this.#load.get(task.id);
      const hasEndedWell =
        expected === BOOKINGS ? task.state === 'succeeded' : task.undo === 'done';
      if (hasEndedWell && isDeepStrictEqual(names, expected)) return [];
      return `${task.id} is ${task.state} (${task.result?.error}) after ${names.join(', ')}`;
    });
    t.same(faults.slice(0, 10), [], `${tasks.length} sagas, with ${faults.length} faults`);
  }
}

const on = (release: Release, names: readonly string[]): string[] =>
  names.map((name) => `${name} on ${readReleaseNumber(release)}`);

const isAnotherTry = (effect: string, previous: string | undefined): boolean =>
  effect.startsWith('obstacle') && effect === previous;

/** EXCUSE(interrupted-by-an-upgrade): the last effect of an attempt that was given up may repeat. */
const dropInterrupted = (effects: readonly SagaEffect[], { attempts }: TaskView): SagaEffect[] =>
  effects.filter(({ name, epoch }, index) => {
    const next = effects[index + 1];
    const isRepeated = next?.name === name && next.epoch !== epoch;
    const attempt = attempts.find((each) => each.epoch === epoch);
    return !(isRepeated && attempt?.outcome === 'released');
  });
