/** The options of a task. README.md says how to add one. */
import { VOLUME_NAME_PATTERN, DEVICE_KIND_PATTERN, SECRET_NAME_PATTERN } from '../ids.js';
import {
  formatOptions,
  having,
  lacking,
  option,
  type TimeFormatter,
  type Values,
} from './option.js';
import {
  adjust,
  boolean,
  duration,
  id,
  integer,
  list,
  map,
  type MapOf,
  nullable,
  number,
  object,
  oneOf,
  shorthand,
  size,
  sortedKeys,
  text,
  time,
} from './types.js';
import { formatExactDuration } from '../durations.js';
import { MAX_LEASE_DURATION_MS } from '../lease.js';
import { ROWS_BY_RUN_TYPE } from './run.js';

const LABEL_PATTERN = '^[A-Za-z0-9][A-Za-z0-9._/-]{0,127}$';
export const LABEL = text({ minLength: 1, maxLength: 128, pattern: LABEL_PATTERN });
const LABEL_VALUE = text({ maxLength: 256 });

export const RESOURCES = object({
  cpuMillis: option(integer(0, 10_000_000), {
    default: 0,
    description: 'How much processor time it needs',
    hint: 'In thousandths of a core',
    flag: 'cpu',
    syntax: 'cpu',
  }),
  memoryMiB: option(size(0, 100_000_000), {
    default: 0,
    description: 'How much memory it needs',
    flag: 'memory',
  }),
  slots: option(integer(0, 100_000), {
    default: 1,
    description: 'How many slots of its node it takes',
    flag: 'slots',
  }),
});

export const CONSTRAINT = object({
  label: option(LABEL, { description: 'A label of nodes, or node.id for their ids' }),
  operator: option(oneOf('in', 'notIn', 'exists', 'notExists'), {
    description: 'A node without the label is in no set of values',
  }),
  values: option(list(LABEL_VALUE, 64), { default: [], description: 'For in and notIn' }),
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
    description: 'The wait before the second attempt. It doubles with each attempt',
    flag: 'backoff',
  }),
  maxDelay: option(duration({ max: '60d' }), {
    default: '1m',
    description:
      'The longest wait between attempts. If it is not longer than the first wait, all waits are the same',
    defaultText: '1m, or 60 times the first wait if that is more',
    flag: 'max-backoff',
  }),
  jitter: option(number(0, 1), {
    default: 0,
    description:
      'The random share of each wait, so that tasks that failed together are not retried together',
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
    description: 'Its path in a container. A program finds it in QUORATE_VOLUME_NAME instead',
  }),
  readOnly: option(boolean, { default: false, description: 'It only reads, also beside a writer' }),
  shared: option(boolean, { default: false, description: 'Others may write to it at once' }),
});

/** `db:/data:ro`, as --volume takes it. */
const formatVolume = ({ name, target, readOnly, shared }: Values<typeof VOLUME.fields>): string =>
  [name, target, readOnly ? 'ro' : shared && 'shared'].filter(Boolean).join(':');

export const MAX_KEY_CHARS = 256;
const UNIQUE = object({
  key: option(text({ minLength: 1, maxLength: MAX_KEY_CHARS }), {
    description: 'At most one task of the queue with this key runs at a time',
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
      'What happens while the key is taken: reject this task, ignore it (the response names the other one), replace the other one, or coalesce (one runs, and the newest one waits)',
    flag: 'on-conflict',
    placeholder: 'what',
  }),
  maxWait: option(duration({ max: '36500d' }), {
    default: 0,
    defaultText: '0, no limit',
    description:
      'The longest that a debounce waits: the delay ends this long after the first submit that has not run',
  }),
});

/** After the submit, only commands/update-task.ts changes them. */
export const TASK_ROWS = {
  // Stored as empty if it is the default. Read it with `queueOf`.
  queue: option(id, {
    default: '',
    description: 'Its queue, which can have limits, and defaults for other options',
    defaultText: 'the name of the handler, or "default"',
    see: 'queues.md',
  }),
  group: option(text({ maxLength: 128 }), {
    default: '',
    description: 'A tenant or key. The groups of a queue take turns, and can have limits',
  }),
  priority: option(integer(-1000, 1000), {
    default: 0,
    description: 'From -1000 to 1000, higher first',
    traits: ['queueDefault'],
  }),
  preemptible: option(boolean, {
    default: false,
    description:
      'It may be stopped, and runs again later, to make room for a higher priority or a missing replica',
    see: 'scheduling.md#preemption',
    traits: ['queueDefault'],
    since: 2,
  }),
  maxAttempts: option(integer(1, 1000), {
    default: 3,
    description:
      'How many attempts may fail or time out. With 1, a lost attempt is final too, unless the task sets maxLostAttempts',
    defaultText: '3, or 1 for quorate run',
    see: 'attempts.md',
    traits: ['toWorker', 'queueDefault'],
  }),
  maxLostAttempts: option(integer(0, 1000), {
    default: 10,
    description:
      'How often it runs again after its node was lost. With only one attempt, this applies only if the task itself sets both options',
  }),
  backoff: option(
    adjust(BACKOFF, (backoff, { maxDelay }) =>
      maxDelay === undefined
        ? { ...backoff, maxDelay: getDefaultMaxDelay(backoff.delay) }
        : backoff,
    ),
    { default: {}, description: 'The waits between its attempts', traits: ['queueDefault'] },
  ),
  nonRetryableExitCodes: option(list(integer(1, 255), 255), {
    default: [],
    description: 'A program that ends with one of these codes is not tried again',
    syntax: 'exitCodes',
  }),
  skipExitCodes: option(list(integer(1, 255), 255), {
    default: [],
    description: 'A program that ends with one of these codes is skipped, and so is what needs it',
    see: 'workflows.md#conditional-branches-and-optional-tasks',
    syntax: 'exitCodes',
  }),
  allowFailure: option(boolean, {
    default: false,
    description: 'If it fails, its dependents still run and its workflow can succeed',
    see: 'workflows.md#conditional-branches-and-optional-tasks',
  }),
  timeout: option(duration({ max: '365d' }), {
    default: 0,
    description: 'The longest run of one attempt, or 0 for no limit',
    traits: ['toWorker', 'queueDefault'],
  }),
  stopTimeout: option(duration({ max: '1h' }), {
    default: '5s',
    description: 'The time between asking it to stop and killing it',
    traits: ['toWorker', 'queueDefault', 'service'],
  }),
  logRetention: option(duration({ max: '36500d' }), {
    default: 0,
    description:
      'How long the whole log of an attempt stays on its node after its end, if there is space. With 0, a minute after a success, and otherwise a day',
    see: 'logs.md',
    traits: ['toWorker', 'queueDefault', 'service'],
  }),
  resources: option(RESOURCES, {
    default: {},
    description: 'What it reserves on its node. For programs, memory and CPU are also limits',
    see: 'worker.md#memory-and-cpu-limits',
    traits: ['placement', 'queueDefault'],
  }),
  constraints: option(
    { ...list(CONSTRAINT, 32), format: formatConstraints },
    {
      default: [],
      description: 'Rules that a node must all match to run it',
      flag: 'constraint',
      syntax: 'constraint',
      traits: ['placement', 'service'],
    },
  ),
  devices: option(adjust(map(DEVICE_KIND_PATTERN, integer(1, 10_000), 64), sortedKeys), {
    default: {},
    description: 'How many devices of each kind, such as gpu, it needs for itself',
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
        'Names of secrets of the worker, or of its application. A program gets them as variables, a handler in its context',
      see: 'tasks.md#devices-and-secrets',
      flag: 'secret',
      syntax: 'secret',
      traits: ['placement', 'service'],
    },
  ),
  volumes: option(list({ ...VOLUME, format: formatVolume }, 16), {
    default: [],
    description: 'Directories of one node that outlive it. It runs on that node',
    see: 'volumes.md',
    flag: 'volume',
    syntax: 'volume',
    traits: ['placement', 'service'],
  }),
  placement: option(oneOf('auto', 'pack', 'spread'), {
    default: 'auto',
    description:
      'How its node is chosen: pack prefers the fullest, spread the emptiest, and auto packs a task that declares CPU, memory or devices',
    see: 'scheduling.md#packing-and-spreading',
    placeholder: 'strategy',
    traits: ['placement'],
  }),
  runAt: option(time, { default: 0, description: 'The earliest start', defaultText: '0, at once' }),
  // A delay is often computed from a date, which may have passed.
  delay: option(duration({ max: '36500d', allowsNegative: true }), {
    default: 0,
    description:
      'The time between the submit and the earliest start. A negative number counts as 0',
  }),
  startDeadline: option(time, {
    default: 0,
    defaultText: '0, no limit',
    description: 'The time by which it must have started, or else it fails',
  }),
  deadline: option(time, {
    default: 0,
    defaultText: '0, no limit',
    description: 'The time by which it must have finished, or else it is stopped and fails',
  }),
  unique: option(nullable(shorthand(UNIQUE, 'key')), {
    default: null,
    description: 'A key, or an object with one. At most one task of the queue with this key runs',
    see: 'tasks.md#unique-keys',
  }),
  exclusive: option(boolean, {
    default: false,
    description: 'Its attempts never overlap, even in a partition. For programs and containers',
    see: 'exclusive.md',
    traits: ['service'],
  }),
  leaseDuration: option(duration({ min: '1s', max: formatExactDuration(MAX_LEASE_DURATION_MS) }), {
    default: '10s',
    description: 'How long an exclusive attempt may run without reaching a quorum',
    traits: ['service'],
  }),
  labels: option(map(LABEL_PATTERN, LABEL_VALUE, 64), {
    default: {},
    description: 'Names and values by which lists can be filtered',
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
        'Context for the handler and its middleware, such as traceparent. A repeated submit may have other headers; the first ones stay',
      flag: 'header',
    },
  ),
  submittedBy: option(text({}), {
    default: '',
    description: "The name of the submitter's token, or empty if the managers require none",
    traits: ['readOnly'],
  }),
  tokenId: option(text({}), {
    default: '',
    description: "The id of the submitter's token. Unlike a name, it never passes to another token",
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
