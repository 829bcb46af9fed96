import { type Command, Option } from 'commander';
import type { ProgramOptions, Resources, TaskOptions } from '../../model/model.js';
import type { TaskRequest } from '../../protocol/schemas.js';
import { collect } from './command.js';
import { RTMIN, signalName, signalNumber } from '../../worker/executors/signals.js';
import { UsageError } from './exit.js';
import {
  constraint,
  cpuMillis,
  deviceCounts,
  durationMs,
  id,
  integer,
  json,
  memoryMiB,
  pairs,
  secretName,
  share,
} from './parse.js';

interface OptionFlag {
  /** In the format of commander. */
  readonly flag: `--${string} <${string}>`;
  readonly about: string;
  /** Parses the value for the request. Throws UsageError. */
  readonly read: (text: string, flag: string) => unknown;
}

/**
 * The flag of each option of a task (TASK_OPTIONS in model/model.ts). The flags of
 * resources, constraints, devices and secrets are below.
 */
const OPTION_FLAGS = {
  priority: {
    flag: '--priority <n>',
    about: '-1000 to 1000, higher first (default: 0)',
    read: (text, flag) => integer(text, flag, -1000, 1000),
  },
  maxAttempts: {
    flag: '--attempts <n>',
    about: 'the maximum number of attempts (default: 3, or 1 for run)',
    read: (text, flag) => integer(text, flag, 1, 1000),
  },
  backoffMs: {
    flag: '--backoff <duration>',
    about: 'the pause before the second attempt; doubles with each (default: 1s)',
    read: durationMs,
  },
  backoffMaxMs: {
    flag: '--backoff-max <duration>',
    about:
      'the longest pause between attempts; if it is not longer than --backoff, all are the same (default: 1m)',
    read: durationMs,
  },
  backoffJitter: {
    flag: '--backoff-jitter <share>',
    about:
      'the random share of each pause, from 0 to 1, so that tasks that failed together are not retried together (default: 0)',
    read: share,
  },
  nonRetryableExitCodes: {
    flag: '--non-retryable-exit-codes <codes>',
    about: 'a command that ends with one of these is not tried again: 64,78 (default: none)',
    read: (text, flag) => text.split(',').map((code) => integer(code, flag, 1, 255)),
  },
  runAt: {
    flag: '--run-at <time>',
    about: 'the earliest start: 2026-12-24T18:00:00+01:00 (default: 0, at once)',
    read: (text) => text,
  },
  delay: {
    flag: '--delay <duration>',
    about: 'the time between its submit and its earliest start (default: 0)',
    read: durationMs,
  },
  startDeadline: {
    flag: '--start-deadline <time>',
    about: 'the task fails if it has not started by then (default: 0, no limit)',
    read: (text) => text,
  },
  deadline: {
    flag: '--deadline <time>',
    about: 'the task is stopped and fails if it has not ended by then (default: 0, no limit)',
    read: (text) => text,
  },
  timeout: {
    flag: '--timeout <duration>',
    about: 'the longest run of one attempt (default: 0, no limit)',
    read: durationMs,
  },
  stopTimeout: {
    flag: '--grace <duration>',
    about: 'the time between SIGTERM and SIGKILL when it is stopped (default: 5s)',
    read: durationMs,
  },
  logRetention: {
    flag: '--log-retention <duration>',
    about:
      'how long its whole log stays on its node after its end (default: 0, only the last 64 KiB stay)',
    read: durationMs,
  },
} as const satisfies {
  readonly [Name in Exclude<
    keyof TaskOptions,
    'resources' | 'constraints' | 'unique' | 'labels' | 'devices' | 'secrets' | 'submittedBy'
  >]: OptionFlag;
};

type CamelCase<Name> = Name extends `${infer First}-${infer Rest}`
  ? `${First}${Capitalize<CamelCase<Rest>>}`
  : Name;
type NameOf<Flag> = Flag extends `--${infer Name} <${string}>` ? CamelCase<Name> : never;
/** The values of these flags, under the names that commander gives them. */
type OptionWords = {
  [Name in NameOf<(typeof OPTION_FLAGS)[keyof typeof OPTION_FLAGS]['flag']>]?: string;
};

/**
 * Adds the flags that describe a task, for `submit` and `run`. The manager fills in the defaults
 * (`model/model.ts`), except the attempts of `run`.
 */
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
    .option('--unique <key>', 'at most one task with this key is alive at a time')
    .option(
      '--unique-for <duration>',
      'how long the key stays taken after the submit, even if the task has ended (default: 0)',
    )
    .addOption(
      new Option(
        '--on-conflict <what>',
        'what happens while the key is taken: reject this task (default), ignore it (the answer names the other one), or replace the other one',
      ).choices(['reject', 'ignore', 'replace']),
    )
    .option('--label <NAME=VALUE>', 'a label, to find the task in lists; may be repeated', collect)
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
      '--finish <duration>',
      'how long processes that the command has started may run after its end (default: 5s)',
    );
  for (const { flag, about } of Object.values(OPTION_FLAGS)) command.option(flag, about);
  return command;
}

/** Returns only options that were given, because the manager has the defaults. */
function optionsFrom(words: OptionWords): Partial<TaskRequest> {
  const options: Record<string, unknown> = {};
  for (const [name, { flag, read }] of Object.entries(OPTION_FLAGS)) {
    const option = new Option(flag);
    const text = words[option.attributeName() as keyof OptionWords];
    if (text !== undefined) options[name] = read(text, option.long as string);
  }
  return options;
}

/** The values of the flags that describe a task. */
export interface TaskFlags extends OptionWords {
  id?: string;
  cpu?: string;
  memory?: string;
  slots?: string;
  constraint?: string[];
  device?: string[];
  secret?: string[];
  unique?: string;
  uniqueFor?: string;
  onConflict?: NonNullable<TaskOptions['unique']>['onConflict'];
  label?: string[];
  env?: string[];
  cwd?: string;
  stopSignal?: string;
  mergeOutput?: boolean;
  finish?: string;
  handler?: string;
  input?: string;
  image?: string;
  mount?: string[];
  user?: string;
  network?: string;
  pull?: 'missing' | 'always' | 'never';
}

/**
 * The options of a task, without `run` and `id`. They are also the defaults for the lines of
 * --file.
 */
export function taskDefaults(flags: TaskFlags): Omit<TaskRequest, 'run' | 'id'> {
  const resources: Partial<{ -readonly [K in keyof Resources]: number }> = {};
  if (flags.cpu !== undefined) resources.cpuMillis = cpuMillis(flags.cpu, '--cpu');
  if (flags.memory !== undefined) resources.memoryMiB = memoryMiB(flags.memory, '--memory');
  if (flags.slots !== undefined) resources.slots = integer(flags.slots, '--slots', 0, 100_000);
  if (flags.unique === undefined && flags.uniqueFor !== undefined)
    throw new UsageError('--unique-for goes with --unique KEY');
  if (flags.unique === undefined && flags.onConflict !== undefined)
    throw new UsageError('--on-conflict goes with --unique KEY');
  return {
    ...optionsFrom(flags),
    ...(flags.unique === undefined
      ? {}
      : {
          unique: {
            key: flags.unique,
            ttl: durationMs(flags.uniqueFor ?? '0', '--unique-for'),
            onConflict: flags.onConflict ?? 'reject',
          },
        }),
    ...(flags.label === undefined || flags.label.length === 0
      ? {}
      : { labels: pairs(flags.label, '--label') }),
    ...(Object.keys(resources).length === 0 ? {} : { resources }),
    ...(flags.constraint === undefined || flags.constraint.length === 0
      ? {}
      : { constraints: flags.constraint.map(constraint) }),
    ...(flags.device === undefined || flags.device.length === 0
      ? {}
      : { devices: deviceCounts(flags.device) }),
    ...(flags.secret === undefined || flags.secret.length === 0
      ? {}
      : { secrets: flags.secret.map(secretName) }),
  };
}

/** The options of a program that were given. */
export function programOptions(flags: TaskFlags): Partial<ProgramOptions> {
  return {
    ...(flags.stopSignal === undefined ? {} : { stopSignal: stopSignal(flags.stopSignal) }),
    ...(flags.mergeOutput === undefined ? {} : { mergeOutput: flags.mergeOutput }),
    ...(flags.finish === undefined ? {} : { childTimeout: durationMs(flags.finish, '--finish') }),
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
  finish: '--finish',
} as const;
const CONTAINER_FLAGS = {
  mount: '--mount',
  user: '--user',
  network: '--network',
  pull: '--pull',
} as const;

/** `/data:/data:ro` */
function mount(text: string): { source: string; target: string; readOnly?: boolean } {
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

function containerRun(
  flags: TaskFlags & { readonly image: string },
  argv: readonly string[],
): TaskRequest['run'] {
  for (const name of ['mergeOutput', 'finish'] as const)
    if (flags[name] !== undefined)
      throw new UsageError(`${PROGRAM_FLAGS[name]} is for commands without --image`);
  const { image, cwd, user, network, pull } = flags;
  return {
    type: 'container',
    image,
    ...(argv.length === 0 ? {} : { command: [...argv] }),
    ...(flags.env === undefined || flags.env.length === 0
      ? {}
      : { env: pairs(flags.env, '--env') }),
    ...(flags.mount === undefined ? {} : { mounts: flags.mount.map(mount) }),
    ...(cwd === undefined ? {} : { cwd }),
    ...(user === undefined ? {} : { user }),
    ...(network === undefined ? {} : { network }),
    ...(pull === undefined ? {} : { pull }),
    ...(flags.stopSignal === undefined ? {} : { stopSignal: stopSignal(flags.stopSignal) }),
  };
}

/** Builds a task from its flags and arguments. Calls `newId` only if there is no --id. */
export function taskRequest(
  flags: TaskFlags,
  argv: readonly string[],
  newId: () => string,
  verb = 'submit',
): TaskRequest & { id: string } {
  const taskId = flags.id === undefined ? newId() : id(flags.id, '--id');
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
    const input = flags.input === undefined ? {} : { input: json(flags.input, '--input') };
    return {
      id: taskId,
      run: { type: 'handler', name: id(flags.handler, '--handler'), ...input },
      ...taskDefaults(flags),
    };
  }
  if (flags.input !== undefined)
    throw new UsageError('--input is for handlers: name one with --handler');
  if (image !== undefined)
    return { id: taskId, run: containerRun({ ...flags, image }, argv), ...taskDefaults(flags) };
  if (argv.length === 0)
    throw new UsageError(
      `nothing to run: quorate ${verb} [flags] -- COMMAND ARGS..., such as 'quorate ${verb} -- sha256sum /etc/hostname', or name a --handler`,
    );
  const env =
    flags.env === undefined || flags.env.length === 0 ? {} : { env: pairs(flags.env, '--env') };
  const cwd = flags.cwd === undefined ? {} : { cwd: flags.cwd };
  return {
    id: taskId,
    run: { type: 'exec', argv: [...argv], ...env, ...cwd, ...programOptions(flags) },
    ...taskDefaults(flags),
  };
}
