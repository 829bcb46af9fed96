/** The options of a task. README.md says how to add one. */

import { DEVICE_KIND_PATTERN, SECRET_NAME_PATTERN, VOLUME_NAME_PATTERN } from '../ids.ts';
import { MAX_LEASE_DURATION_MS } from '../tasks/lease.ts';
import { formatExactDuration } from '../text/durations.ts';
import {
  formatOptions,
  having,
  lacking,
  option,
  type TimeFormatter,
  type Values,
} from './option.ts';
import { ROWS_BY_RUN_TYPE } from './run.ts';
import {
  adjust,
  boolean,
  duration,
  id,
  integer,
  list,
  type MapOf,
  map,
  nullable,
  number,
  object,
  oneOf,
  shorthand,
  size,
  sortedKeys,
  text,
  time,
} from './types.ts';

const LABEL_PATTERN = '^[A-Za-z0-9][A-Za-z0-9._/-]{0,127}$';
export const LABEL = text({ minLength: 1, maxLength: 128, pattern: LABEL_PATTERN });
const LABEL_VALUE = text({ maxLength: 256 });

export const RESOURCES = object({
  cpuMillis: option(integer(0, 10_000_000), {
    default: 0,
    description: 'How much CPU the task needs',
    hint: 'In thousandths of a core',
    flag: 'cpu',
    syntax: 'cpu',
  }),
  memoryMiB: option(size(0, 100_000_000), {
    default: 0,
    description: 'How much memory the task needs',
    flag: 'memory',
  }),
  slots: option(integer(0, 100_000), {
    default: 1,
    description: 'How many slots the task occupies on its node',
    flag: 'slots',
  }),
});

export const CONSTRAINT = object({
  label: option(LABEL, {
    description: 'The name of a node label, or node.id to match the id of the node',
  }),
  operator: option(oneOf('in', 'notIn', 'exists', 'notExists'), {
    description:
      'How the label is compared. A node that lacks the label never counts as having one of the values',
  }),
  values: option(list(LABEL_VALUE, 64), {
    default: [],
    description: 'The values for the operators in and notIn',
  }),
});

/** `zone in a,b; !spot`, as --constraint takes them. */
const formatConstraints = (constraints: readonly Values<typeof CONSTRAINT.fields>[]): string =>
  constraints
    .map(({ label, operator, values }) => {
      if (operator === 'exists') return label;
      if (operator === 'notExists') return `!${label}`;
      return `${label} ${operator.toLowerCase()} ${values.join(',')}`;
    })
    .join('; ');

const BACKOFF = object({
  delay: option(duration({ max: '1d' }), {
    default: '1s',
    description:
      'How long to wait before the second attempt. The wait doubles with each further attempt',
    flag: 'backoff',
  }),
  maxDelay: option(duration({ max: '60d' }), {
    default: '1m',
    description:
      'The longest wait between attempts. If this is not longer than the first wait, all waits have the same length',
    defaultText: '1m, or 60 times the first wait if that is more',
    flag: 'max-backoff',
  }),
  jitter: option(number(0, 1), {
    default: 0,
    description:
      'The fraction of each wait that is random, so that tasks that failed together are not retried together',
    placeholder: 'share',
  }),
});

/** The default cap scales with the delay, so that a long backoff grows like a short one. */
export const getDefaultMaxDelay = (delay: number): number =>
  Math.max(BACKOFF.fields.maxDelay.default, 60 * delay);

const VOLUME = object({
  name: option(text({ pattern: VOLUME_NAME_PATTERN }), { description: 'The name of the volume' }),
  target: option(nullable(text({ pattern: '^/[^\\x00]+$', maxLength: 4096 })), {
    default: null,
    description:
      'The path of the volume in a container. A program finds the path in QUORATE_VOLUME_NAME instead',
  }),
  readOnly: option(boolean, {
    default: false,
    description: 'The task only reads the volume, so it can run while another task writes',
  }),
  shared: option(boolean, {
    default: false,
    description: 'Other tasks may write to the volume at the same time',
  }),
});

/** `db:/data:ro`, as --volume takes it. */
function formatVolume({ name, target, readOnly, shared }: Values<typeof VOLUME.fields>): string {
  const volume = target ? `${name}:${target}` : name;
  if (readOnly) return `${volume}:ro`;
  return shared ? `${volume}:shared` : volume;
}

export const MAX_KEY_CHARS = 256;
const UNIQUE = object({
  key: option(text({ minLength: 1, maxLength: MAX_KEY_CHARS }), {
    description:
      'A unique key. Among the tasks of a queue that have this key, at most one runs at a time',
    flag: 'unique',
    placeholder: 'key',
  }),
  ttl: option(duration({ max: '36500d' }), {
    default: 0,
    description: 'How long the key stays taken after the submit, even if the task has ended',
  }),
  onConflict: option(oneOf('reject', 'ignore', 'replace', 'coalesce'), {
    default: 'reject',
    description:
      'What happens if the key is already taken: reject refuses the new task, ignore drops it and responds with the existing task, replace replaces the existing task, and coalesce lets one task run while the newest task waits',
    flag: 'on-conflict',
    placeholder: 'what',
  }),
  maxWait: option(duration({ max: '36500d' }), {
    default: 0,
    defaultText: '0, no limit',
    description:
      'The longest time that debouncing can delay a task, counted from the first submit that has not run yet',
  }),
});

/** After a task has been submitted, only commands/tasks/update.ts changes these options. */
export const TASK_ROWS = {
  // The default queue is stored as an empty string, so read this option with `queueOf`.
  queue: option(id, {
    default: '',
    description: "The task's queue. A queue can have limits, and defaults for the other options",
    defaultText: 'the name of the handler, or "default"',
    see: 'queues.md',
  }),
  group: option(text({ maxLength: 128 }), {
    default: '',
    description:
      "The task's group, such as a tenant or customer. The groups of a queue take turns, and each group can have limits",
  }),
  priority: option(integer(-1000, 1000), {
    default: 0,
    description:
      "The task's priority, from -1000 to 1000. Tasks with a higher priority start first",
    traits: ['queueDefault'],
  }),
  maxAttempts: option(integer(1, 1000), {
    default: 3,
    description:
      'How many attempts may fail or time out before the task fails. With 1, the task is not repeated after a lost attempt either, unless the task sets maxLostAttempts',
    defaultText: '3, or 1 for quorate run',
    see: 'attempts.md#configure-retries',
    traits: ['toWorker', 'queueDefault'],
  }),
  maxLostAttempts: option(integer(0, 1000), {
    default: 10,
    description:
      'How many times the task may run again after its node was lost. If maxAttempts is 1, this only applies if the task itself sets both options',
  }),
  backoff: option(
    adjust(BACKOFF, (backoff, { maxDelay }) =>
      maxDelay === undefined
        ? { ...backoff, maxDelay: getDefaultMaxDelay(backoff.delay) }
        : backoff,
    ),
    {
      default: {},
      description: 'How long to wait between the attempts of the task',
      traits: ['queueDefault'],
    },
  ),
  nonRetryableExitCodes: option(list(integer(1, 255), 255), {
    default: [],
    description: 'The task is not retried if its program exits with one of these codes',
    syntax: 'exitCodes',
  }),
  skipExitCodes: option(list(integer(1, 255), 255), {
    default: [],
    description:
      'The task is skipped, along with the tasks that need its success, if its program exits with one of these codes',
    see: 'workflows.md#conditional-branches-and-optional-tasks',
    syntax: 'exitCodes',
  }),
  allowFailure: option(boolean, {
    default: false,
    description:
      'If the task fails, the tasks that depend on it will still run, and its workflow can still succeed',
    see: 'workflows.md#conditional-branches-and-optional-tasks',
  }),
  timeout: option(duration({ max: '365d' }), {
    default: 0,
    description: 'How long one attempt may run, or 0 for no limit',
    traits: ['toWorker', 'queueDefault'],
  }),
  stopTimeout: option(duration({ max: '1h' }), {
    default: '5s',
    description: 'How long to wait between asking the task to stop and killing it',
    traits: ['toWorker', 'queueDefault', 'service'],
  }),
  logRetention: option(duration({ max: '36500d' }), {
    default: 0,
    description:
      'How long the node keeps the full log of an attempt after the attempt has ended, if there is space. With 0, the log is kept for seven days after a success, and otherwise for a day',
    see: 'logs.md#how-long-logs-are-kept',
    traits: ['toWorker', 'queueDefault', 'service'],
  }),
  resources: option(RESOURCES, {
    default: {},
    description:
      'The resources that the task reserves on its node. For a program, the memory and CPU are also enforced as limits',
    see: 'worker.md#memory-and-cpu-limits',
    traits: ['placement', 'queueDefault'],
  }),
  preemptible: option(boolean, {
    default: false,
    description:
      'Allows Quorate to stop the task to make room for a task with a higher priority, or for a missing replica of a service. The task will run again later',
    see: 'placement.md#preemption',
    traits: ['queueDefault'],
  }),
  constraints: option(
    { ...list(CONSTRAINT, 32), format: formatConstraints },
    {
      default: [],
      description: 'The task only runs on a node that matches all of these rules',
      flag: 'constraint',
      syntax: 'constraint',
      traits: ['placement', 'service'],
    },
  ),
  devices: option(adjust(map(DEVICE_KIND_PATTERN, integer(1, 10_000), 64), sortedKeys), {
    default: {},
    description:
      'How many devices of each kind (for example gpu) the task needs for its exclusive use',
    see: 'tasks.md#devices-and-secrets',
    flag: 'device',
    syntax: 'device',
    traits: ['placement', 'service'],
  }),
  secrets: option(
    adjust(list(text({ pattern: SECRET_NAME_PATTERN }), 256), (names) =>
      names.length < 2 ? names : [...new Set(names)].sort(),
    ),
    {
      default: [],
      description:
        "The names of the secrets that the task needs, from the worker or from the task's application. A program gets them as environment variables, and a handler gets them in its context",
      see: 'tasks.md#devices-and-secrets',
      flag: 'secret',
      syntax: 'secret',
      traits: ['placement', 'service'],
    },
  ),
  volumes: option(list({ ...VOLUME, format: formatVolume }, 16), {
    default: [],
    description:
      'The volumes that the task uses. A volume is a directory on one node that outlives the task, and the task will run on that node',
    see: 'volumes.md',
    preview: true,
    flag: 'volume',
    syntax: 'volume',
    traits: ['placement', 'service'],
  }),
  placement: option(oneOf('auto', 'pack', 'spread'), {
    default: 'auto',
    description:
      "How the task's node is chosen: pack prefers the fullest node, spread prefers the emptiest node, and auto uses pack if the task declares CPU, memory or devices",
    see: 'placement.md#packing-and-spreading',
    placeholder: 'strategy',
    traits: ['placement'],
  }),
  runAt: option(time, {
    default: 0,
    description: 'The earliest time at which the task may start',
    defaultText: '0, at once',
  }),
  // A delay is often computed from a date, which may have passed.
  delay: option(duration({ max: '36500d', allowsNegative: true }), {
    default: 0,
    description:
      'How long the task must wait after the submit before it may start. A negative number counts as 0',
  }),
  startDeadline: option(time, {
    default: 0,
    defaultText: '0, no limit',
    description: 'The task fails if it has not started by this time',
  }),
  deadline: option(time, {
    default: 0,
    defaultText: '0, no limit',
    description: 'The task is stopped and fails if it has not finished by this time',
  }),
  unique: option(nullable(shorthand(UNIQUE, 'key')), {
    default: null,
    description:
      'A unique key, or an object with a key and its options. Among the tasks of a queue that have this key, at most one runs at a time',
    see: 'tasks.md#unique-keys',
  }),
  exclusive: option(boolean, {
    default: false,
    description:
      'Ensures that two attempts of the task never run at the same time, even during a network partition. Only for programs and containers',
    see: 'attempts.md#exclusive-tasks',
    traits: ['service'],
  }),
  leaseDuration: option(duration({ min: '1s', max: formatExactDuration(MAX_LEASE_DURATION_MS) }), {
    default: '10s',
    description:
      'How long an exclusive attempt may keep running while its worker cannot reach a majority of the managers',
    traits: ['service'],
  }),
  labels: option(map(LABEL_PATTERN, LABEL_VALUE, 64), {
    default: {},
    description: 'Names and values that you can use to filter lists of tasks',
    flag: 'label',
    traits: ['service'],
  }),
  headers: option(
    {
      ...map(LABEL_PATTERN, text({ maxLength: 8192, pattern: '^[^\\x00]*$' }), 32),
      format: (headers: MapOf<string>) => Object.keys(headers).join(', '),
    },
    {
      default: {},
      description:
        'Context for the handler and its middleware, such as traceparent. If you repeat a submit with different headers, the task keeps the first headers',
      flag: 'header',
    },
  ),
  submittedBy: option(text({}), {
    default: '',
    description:
      "The name of the submitter's token, or empty if the managers do not require tokens",
    traits: ['readOnly'],
  }),
  tokenId: option(text({}), {
    default: '',
    description:
      "The id of the submitter's token. Unlike a name, an id is never reused for another token",
    traits: ['readOnly'],
  }),
};

/** The options that a request can give. */
export const REQUEST_ROWS = lacking(TASK_ROWS, 'readOnly');
export const WORKER_ROWS = having(TASK_ROWS, 'toWorker');

/** Labels and texts for the options of a task and its run that differ from their defaults. */
export function formatOtherOptions(
  task: { readonly run: unknown },
  formatTime: TimeFormatter,
  alreadyShown: readonly string[],
): [label: string, text: string][] {
  const run = task.run as { readonly type: string };
  const runRows = ROWS_BY_RUN_TYPE[run.type as keyof typeof ROWS_BY_RUN_TYPE] ?? {};
  return [
    ...formatOptions(runRows, run, formatTime, ['command', 'entrypoint', ...alreadyShown]),
    ...formatOptions(REQUEST_ROWS, task, formatTime, alreadyShown),
  ];
}
