import { type Command, Option } from 'commander';
import type { ProgramOptions, Resources, TaskSpecOptions } from '../../model/model.js';
import type { TaskRequest } from '../../protocol/schemas/tasks.js';
import { collect } from './command.js';
import { RTMIN, signalName, signalNumber } from '../../worker/executors/signals.js';
import { UsageError } from './exit.js';
import {
  parseConstraint,
  parseCpuMillis,
  parseDeviceCounts,
  parseDurationFlag,
  parseId,
  parseInteger,
  parseJson,
  parseMemoryMiB,
  parsePairs,
  parseSecretName,
  parseFraction,
} from './parse.js';

interface OptionFlag {
  /** In the format of commander. */
  readonly flag: `--${string} <${string}>`;
  readonly description: string;
  /** Parses the value for the request. Throws UsageError. */
  readonly parse: (text: string, flag: string) => unknown;
}

/** The flags of the simple options of a task (TASK_OPTIONS in model/model.ts). */
const OPTION_FLAGS = {
  queue: {
    flag: '--queue <name>',
    description: 'its queue (default: the name of the handler, or "default")',
    parse: parseId,
  },
  group: {
    flag: '--group <name>',
    description: 'a tenant or key; the groups of a queue take turns, and can have limits',
    parse: (text) => text,
  },
  priority: {
    flag: '--priority <n>',
    description: '-1000 to 1000, higher first (default: 0)',
    parse: (text, flag) => parseInteger(text, flag, -1000, 1000),
  },
  maxAttempts: {
    flag: '--max-attempts <n>',
    description: 'the maximum number of attempts (default: 3, or 1 for run)',
    parse: (text, flag) => parseInteger(text, flag, 1, 1000),
  },
  maxLostAttempts: {
    flag: '--max-lost-attempts <n>',
    description:
      'how often it runs again after its node was lost (default: 10; never with --max-attempts 1)',
    parse: (text, flag) => parseInteger(text, flag, 0, 1000),
  },
  'backoff.delay': {
    flag: '--backoff <duration>',
    description: 'the pause before the second attempt; doubles with each (default: 1s)',
    parse: parseDurationFlag,
  },
  'backoff.maxDelay': {
    flag: '--max-backoff <duration>',
    description:
      'the longest pause between attempts; if it is not longer than --backoff, all are the same (default: 1m, or 60 times --backoff if that is more)',
    parse: parseDurationFlag,
  },
  'backoff.jitter': {
    flag: '--backoff-jitter <share>',
    description:
      'the random share of each pause, from 0 to 1, so that tasks that failed together are not retried together (default: 0)',
    parse: parseFraction,
  },
  nonRetryableExitCodes: {
    flag: '--non-retryable-exit-codes <codes>',
    description: 'a command that ends with one of these is not tried again: 64,78 (default: none)',
    parse: (text, flag) => text.split(',').map((code) => parseInteger(code, flag, 1, 255)),
  },
  runAt: {
    flag: '--run-at <time>',
    description: 'the earliest start: 2026-12-24T18:00:00+01:00 (default: 0, at once)',
    parse: (text) => text,
  },
  delay: {
    flag: '--delay <duration>',
    description: 'the time between its submit and its earliest start (default: 0)',
    parse: parseDurationFlag,
  },
  startDeadline: {
    flag: '--start-deadline <time>',
    description: 'the task fails if it has not started by then (default: 0, no limit)',
    parse: (text) => text,
  },
  deadline: {
    flag: '--deadline <time>',
    description: 'the task is stopped and fails if it has not ended by then (default: 0, no limit)',
    parse: (text) => text,
  },
  placement: {
    flag: '--placement <strategy>',
    description:
      'pack prefers the fullest node, spread the emptiest (default: auto, which packs with --cpu, --memory or --device)',
    parse: (text, flag) => {
      if (['auto', 'pack', 'spread'].includes(text)) return text;
      throw new UsageError(`${flag} must be auto, pack or spread, not "${text}"`);
    },
  },
  timeout: {
    flag: '--timeout <duration>',
    description: 'the longest run of one attempt (default: 0, no limit)',
    parse: parseDurationFlag,
  },
  stopTimeout: {
    flag: '--stop-timeout <duration>',
    description: 'the time between SIGTERM and SIGKILL when it is stopped (default: 5s)',
    parse: parseDurationFlag,
  },
  leaseDuration: {
    flag: '--lease-duration <duration>',
    description: 'how long an --exclusive attempt may run without reaching a quorum (default: 10s)',
    parse: parseDurationFlag,
  },
  logRetention: {
    flag: '--log-retention <duration>',
    description:
      'how long its whole log stays on its node after its end (default: 0, only the last 64 KiB stay)',
    parse: parseDurationFlag,
  },
} as const satisfies {
  readonly [Name in Exclude<
    keyof TaskSpecOptions | `backoff.${keyof TaskSpecOptions['backoff']}`,
    | 'backoff'
    | 'resources'
    | 'constraints'
    | 'unique'
    | 'exclusive'
    | 'labels'
    | 'headers'
    | 'devices'
    | 'secrets'
    | 'submittedBy'
    | 'tokenId'
  >]: OptionFlag;
};

type CamelCase<Name> = Name extends `${infer First}-${infer Rest}`
  ? `${First}${Capitalize<CamelCase<Rest>>}`
  : Name;
type NameOf<Flag> = Flag extends `--${infer Name} <${string}>` ? CamelCase<Name> : never;
/** The values of these flags, under the names that commander gives them. */
type OptionValues = {
  [Name in NameOf<(typeof OPTION_FLAGS)[keyof typeof OPTION_FLAGS]['flag']>]?: string;
};

/** Adds the flags that describe a task. The manager fills in the defaults (model/model.ts). */
export function addTaskOptions(command: Command): Command {
  command
    .option(
      '--id <id>',
      'your own id, so that a repeated submit is the same task (default: a new UUID)',
    )
    .option('--handler <name>', 'run a handler of the workers instead of a command')
    .option('--input <json>', "the handler's input")
    .option(
      '--image <name>',
      'run the command in a container of this image; without a command, that of the image',
    )
    .option(
      '--entrypoint <program>',
      `replaces the image's entry point and command: a program, a list like '["sh","-c"]', or '' for none`,
    )
    .option(
      '--shm-size <amount>',
      "the size of the container's /dev/shm: 1GiB (default: the engine's, 64MiB)",
    )
    .option(
      '--mount <SOURCE:TARGET[:ro]>',
      "a file or folder of the worker's machine, and its path in the container; may be repeated",
      collect,
    )
    .option(
      '--user <user>',
      'the user of the container: USER, UID, USER:GROUP or UID:GID (default: the one of its image)',
    )
    .option(
      '--network <name>',
      "the container's network: none, host, or one that the engine has (default: the engine's own)",
    )
    .addOption(
      new Option('--pull <when>', 'when the image is pulled (default: missing)').choices([
        'missing',
        'always',
        'never',
      ]),
    )
    .option(
      '--pull-timeout <duration>',
      'how long the pull may take; 0 for no limit (default: 30m)',
    )
    .option('--cpu <amount>', 'how many cores it needs: 2, 0.5 or 500m')
    .option('--memory <amount>', 'how much memory it needs: 512MiB, 2GiB')
    .option('--slots <n>', 'how many slots of its node it takes (default: 1)')
    .option(
      '--constraint <rule>',
      "on which nodes it may run: 'zone in a,b', 'zone notin a,b', 'zone=a', 'zone!=a', 'gpu', '!gpu'; may be repeated",
      collect,
    )
    .option(
      '--device <kind=count>',
      'how many devices it needs for itself: gpu=2; may be repeated',
      collect,
    )
    .option(
      '--secret <name>',
      "a secret of the worker, as a variable of the command or in a handler's context; may be repeated",
      collect,
    )
    .option(
      '--depends-on <id[=condition]>',
      'a task, workflow or array that must have succeeded first; or ID=failed, ID=finished; may be repeated',
      collect,
    )
    .option('--skip-results', 'do not give it the results of its dependencies')
    .option(
      '--array <from-to>',
      'run it once for each index, as tasks ID:INDEX with QUORATE_ARRAY_INDEX: 1-5000',
    )
    .option(
      '--max-parallel <n>',
      'the most elements of the array that run at once (default: no limit)',
    )
    .option('--unique <key>', 'at most one task of the queue with this key runs at a time')
    .option(
      '--unique-ttl <duration>',
      'how long the key stays taken after the submit, even if the task has ended (default: 0)',
    )
    .addOption(
      new Option(
        '--on-conflict <what>',
        'what happens while the key is taken: reject this task (default), ignore it (the response names the other one), replace the other one, or coalesce (one runs, and the newest one waits)',
      ).choices(['reject', 'ignore', 'replace', 'coalesce']),
    )
    .option('--exclusive', 'its attempts never overlap, even in a partition; not for handlers')
    .option('--label <NAME=VALUE>', 'a label, to find the task in lists; may be repeated', collect)
    .option(
      '--header <NAME=VALUE>',
      'context for the handler, such as traceparent; may be repeated',
      collect,
    )
    .option(
      '--env <NAME=VALUE>',
      'an environment variable of the command; may be repeated',
      collect,
    )
    .option('--cwd <directory>', "the working directory of the command on the worker's machine")
    .option(
      '--stop-signal <name>',
      'the first signal to the command when it is stopped: SIGINT, SIGQUIT, ... (default: SIGTERM)',
    )
    .option('--merge-output', 'write stderr of the command to its stdout, in the exact order')
    .option(
      '--child-timeout <duration>',
      'how long processes that the command has started may run after its end (default: 5s)',
    );
  for (const { flag, description } of Object.values(OPTION_FLAGS))
    command.option(flag, description);
  return command;
}

/** Returns only options that were given, because the manager has the defaults. */
function parseOptions(values: OptionValues): Partial<TaskRequest> {
  const options: Record<string, unknown> = {};
  for (const [name, { flag, parse }] of Object.entries(OPTION_FLAGS)) {
    const option = new Option(flag);
    const text = values[option.attributeName() as keyof OptionValues];
    if (text === undefined) continue;
    const parsed = parse(text, option.long as string);
    const [field, key] = name.split('.') as [string, string?];
    options[field] = key === undefined ? parsed : { ...(options[field] as object), [key]: parsed };
  }
  return options;
}

/** The values of the flags that describe a task. */
export interface TaskFlags extends OptionValues {
  id?: string;
  cpu?: string;
  memory?: string;
  slots?: string;
  constraint?: string[];
  device?: string[];
  secret?: string[];
  dependsOn?: string[];
  skipResults?: boolean;
  array?: string;
  maxParallel?: string;
  unique?: string;
  uniqueTtl?: string;
  onConflict?: NonNullable<TaskSpecOptions['unique']>['onConflict'];
  exclusive?: boolean;
  label?: string[];
  header?: string[];
  env?: string[];
  cwd?: string;
  stopSignal?: string;
  mergeOutput?: boolean;
  childTimeout?: string;
  handler?: string;
  input?: string;
  image?: string;
  entrypoint?: string;
  shmSize?: string;
  pullTimeout?: string;
  mount?: string[];
  user?: string;
  network?: string;
  pull?: 'missing' | 'always' | 'never';
}

/** The options of a task, without `run` and `id`. Also the defaults for the lines of --file. */
export function taskDefaults(flags: TaskFlags): Omit<TaskRequest, 'run' | 'id'> {
  const resources: Partial<{ -readonly [K in keyof Resources]: number }> = {};
  if (flags.cpu !== undefined) resources.cpuMillis = parseCpuMillis(flags.cpu, '--cpu');
  if (flags.memory !== undefined) resources.memoryMiB = parseMemoryMiB(flags.memory, '--memory');
  if (flags.slots !== undefined) resources.slots = parseInteger(flags.slots, '--slots', 0, 100_000);
  if (flags.unique === undefined && flags.uniqueTtl !== undefined)
    throw new UsageError('--unique-ttl goes with --unique KEY');
  if (flags.unique === undefined && flags.onConflict !== undefined)
    throw new UsageError('--on-conflict goes with --unique KEY');
  return {
    ...parseOptions(flags),
    ...(flags.exclusive === true ? { exclusive: true } : {}),
    ...parseLinks(flags),
    ...(flags.unique === undefined
      ? {}
      : {
          unique: {
            key: flags.unique,
            ttl: parseDurationFlag(flags.uniqueTtl ?? '0', '--unique-ttl'),
            onConflict: flags.onConflict ?? 'reject',
          },
        }),
    ...(flags.label?.length ? { labels: parsePairs(flags.label, '--label') } : {}),
    ...(flags.header?.length ? { headers: parsePairs(flags.header, '--header') } : {}),
    ...(Object.keys(resources).length === 0 ? {} : { resources }),
    ...(flags.constraint?.length ? { constraints: flags.constraint.map(parseConstraint) } : {}),
    ...(flags.device?.length ? { devices: parseDeviceCounts(flags.device) } : {}),
    ...(flags.secret?.length ? { secrets: flags.secret.map(parseSecretName) } : {}),
  };
}

function parseLinks({ dependsOn, skipResults, array, maxParallel }: TaskFlags) {
  const links: Pick<TaskRequest, 'dependsOn' | 'array'> = {};
  if (dependsOn === undefined && skipResults === true)
    throw new UsageError('--skip-results goes with --depends-on ID');
  if (array === undefined && maxParallel !== undefined)
    throw new UsageError('--max-parallel goes with --array FROM-TO');
  if (dependsOn !== undefined)
    links.dependsOn = dependsOn.map((text) => {
      const [id = '', on = 'succeeded', ...rest] = text.split('=');
      if (rest.length > 0 || (on !== 'succeeded' && on !== 'failed' && on !== 'finished'))
        throw new UsageError(`--depends-on ${text}: expected ID, ID=failed or ID=finished`);
      return { id: parseId(id, '--depends-on'), on, ...(skipResults && { results: false }) };
    });
  if (array === undefined) return links;
  const [, from, to] = /^(\d{1,10})-(\d{1,10})$/.exec(array) ?? [];
  if (from === undefined)
    throw new UsageError(`--array ${array}: expected FROM-TO, such as 1-5000`);
  links.array = { from: Number(from), to: Number(to) };
  if (maxParallel !== undefined)
    links.array.maxParallel = parseInteger(maxParallel, '--max-parallel', 1, 2 ** 31 - 1);
  return links;
}

/** The options of a program that were given. */
export function programOptions(flags: TaskFlags): Partial<ProgramOptions> {
  return {
    ...(flags.stopSignal === undefined ? {} : { stopSignal: stopSignal(flags.stopSignal) }),
    ...(flags.mergeOutput === undefined ? {} : { mergeOutput: flags.mergeOutput }),
    ...(flags.childTimeout === undefined
      ? {}
      : { childTimeout: parseDurationFlag(flags.childTimeout, '--child-timeout') }),
  };
}

/** Accepts SIGINT, INT, int and 2. */
function stopSignal(text: string): string {
  const number = signalNumber(text);
  if (number === null)
    throw new UsageError(
      `--stop-signal ${text}: there is no such signal; use a name such as SIGINT`,
    );
  return signalName(number) ?? `SIGRTMIN+${number - RTMIN}`;
}

const PROGRAM_FLAGS = {
  stopSignal: '--stop-signal',
  mergeOutput: '--merge-output',
  childTimeout: '--child-timeout',
} as const;
const CONTAINER_FLAGS = {
  entrypoint: '--entrypoint',
  shmSize: '--shm-size',
  pullTimeout: '--pull-timeout',
  mount: '--mount',
  user: '--user',
  network: '--network',
  pull: '--pull',
} as const;

/** The flags that --file does not take as defaults. */
export const SINGLE_TASK_FLAGS = {
  id: '--id',
  handler: '--handler',
  input: '--input',
  cwd: '--cwd',
  image: '--image',
  ...CONTAINER_FLAGS,
};

/** Defaults for commands and containers, but not for handlers. */
export interface CommandDefaults extends Partial<ProgramOptions> {
  readonly env: Readonly<Record<string, string>>;
}

export function withCommandDefaults(
  run: TaskRequest['run'],
  { env, ...options }: CommandDefaults,
): TaskRequest['run'] {
  if ((run?.type !== 'exec' && run?.type !== 'container') || typeof (run.env ?? {}) !== 'object')
    return run;
  const { stopSignal } = options;
  const own = run.type === 'exec' ? options : stopSignal === undefined ? {} : { stopSignal };
  return {
    ...own,
    ...run,
    ...(Object.keys(env).length === 0 ? {} : { env: { ...env, ...run.env } }),
  };
}

/** `/data:/data:ro` */
function parseMount(text: string): { source: string; target: string; readOnly?: boolean } {
  const [source = '', target = '', mode, ...more] = text.split(':');
  if (
    source === '' ||
    target === '' ||
    (mode !== undefined && mode !== 'ro' && mode !== 'rw') ||
    more.length > 0
  )
    throw new UsageError(`--mount ${text}: expected SOURCE:TARGET, or SOURCE:TARGET:ro`);
  if (!source.startsWith('/') || !target.startsWith('/'))
    throw new UsageError(`--mount ${text}: expected two absolute paths, such as /data:/data`);
  return { source, target, ...(mode === 'ro' ? { readOnly: true } : {}) };
}

/** The manager checks the items of a list. */
function parseEntrypoint(text: string): string[] {
  if (text.startsWith('[')) return parseJson(text, '--entrypoint') as string[];
  return text === '' ? [] : [text];
}

function containerRun(
  flags: TaskFlags & { readonly image: string },
  argv: readonly string[],
): TaskRequest['run'] {
  for (const name of ['mergeOutput', 'childTimeout'] as const)
    if (flags[name] !== undefined)
      throw new UsageError(`${PROGRAM_FLAGS[name]} is for commands without --image`);
  const { image, cwd, user, network, pull, entrypoint, shmSize, pullTimeout } = flags;
  return {
    type: 'container',
    image,
    ...(argv.length === 0 ? {} : { command: [...argv] }),
    ...(flags.env?.length ? { env: parsePairs(flags.env, '--env') } : {}),
    ...(flags.mount === undefined ? {} : { mounts: flags.mount.map(parseMount) }),
    ...(cwd === undefined ? {} : { cwd }),
    ...(user === undefined ? {} : { user }),
    ...(network === undefined ? {} : { network }),
    ...(pull === undefined ? {} : { pull }),
    ...(pullTimeout === undefined
      ? {}
      : { pullTimeout: parseDurationFlag(pullTimeout, '--pull-timeout') }),
    ...(entrypoint === undefined ? {} : { entrypoint: parseEntrypoint(entrypoint) }),
    ...(shmSize === undefined ? {} : { shmSizeMiB: parseMemoryMiB(shmSize, '--shm-size') }),
    ...(flags.stopSignal === undefined ? {} : { stopSignal: stopSignal(flags.stopSignal) }),
  };
}

/** Builds a task from its flags and arguments. Calls `newId` only if there is no --id. */
export function buildTaskRequest(
  flags: TaskFlags,
  argv: readonly string[],
  newId: () => string,
  commandName = 'submit',
): TaskRequest & { id: string } {
  const taskId = flags.id === undefined ? newId() : parseId(flags.id, '--id');
  const { image } = flags;
  if (image === undefined)
    for (const [name, flag] of Object.entries(CONTAINER_FLAGS))
      if (flags[name as keyof typeof CONTAINER_FLAGS] !== undefined)
        throw new UsageError(`${flag} is for containers: name an --image`);
  if (image !== undefined && flags.handler !== undefined)
    throw new UsageError('both --image and --handler were given: name one of them');
  if (flags.handler !== undefined) {
    if (argv.length > 0)
      throw new UsageError(
        `both --handler ${flags.handler} and the command ${JSON.stringify(argv[0])} were given: name one of them`,
      );
    if (flags.env !== undefined && flags.env.length > 0)
      throw new UsageError('--env is for commands: a handler gets what it needs in --input');
    if (flags.cwd !== undefined)
      throw new UsageError('--cwd is for commands: a handler gets what it needs in --input');
    for (const [name, flag] of Object.entries(PROGRAM_FLAGS))
      if (flags[name as keyof typeof PROGRAM_FLAGS] !== undefined)
        throw new UsageError(`${flag} is for commands`);
    const input = flags.input === undefined ? {} : { input: parseJson(flags.input, '--input') };
    return {
      id: taskId,
      run: { type: 'handler', name: parseId(flags.handler, '--handler'), ...input },
      ...taskDefaults(flags),
    };
  }
  if (flags.input !== undefined)
    throw new UsageError('--input is for handlers: name one with --handler');
  if (image !== undefined)
    return { id: taskId, run: containerRun({ ...flags, image }, argv), ...taskDefaults(flags) };
  if (argv.length === 0)
    throw new UsageError(
      `nothing to run: quorate ${commandName} [flags] -- COMMAND ARGS..., such as 'quorate ${commandName} -- sha256sum /etc/hostname', or name a --handler`,
    );
  const env = flags.env?.length ? { env: parsePairs(flags.env, '--env') } : {};
  const cwd = flags.cwd === undefined ? {} : { cwd: flags.cwd };
  return {
    id: taskId,
    run: { type: 'exec', argv: [...argv], ...env, ...cwd, ...programOptions(flags) },
    ...taskDefaults(flags),
  };
}
