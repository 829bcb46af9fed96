/** The options of programs and containers: the fields of a task's `run`. */
import { type InputOf, option, type ValueType } from './option.js';
import {
  adjust,
  boolean,
  duration,
  list,
  map,
  type MapOf,
  object,
  oneOf,
  size,
  sortedKeys,
  text,
} from './types.js';
import { ENGINE_ROWS } from './engine.js';
import { ULIMITS } from './ulimits.js';

export const WORDS = list(text({ maxLength: 131_072 }), 4096);
const ABSOLUTE_PATH = text({ pattern: '^/', maxLength: 4096 });

/** Signals that a program can catch or that end it, by name (signal(7)). */
const SIGNAL = text({
  pattern:
    '^SIG(HUP|INT|QUIT|ABRT|KILL|USR1|USR2|ALRM|TERM|CONT|PWR|WINCH|IO|RTMIN(\\+[0-9]{1,2})?|RTMAX(-[0-9]{1,2})?)$',
});

/** The names that a process can have. Some shells drop names such as `a.b`. */
export const VARIABLE_PATTERN = '^[^=\\x00-\\x1f\\x7f]{1,256}$';

const env = option(
  {
    ...adjust(map(VARIABLE_PATTERN, text({ maxLength: 131_072 }), 1024), sortedKeys),
    // Show only the names, because values may be secrets and others often see the screen.
    format: (variables: MapOf<string>) => Object.keys(variables).join(', '),
  },
  { default: {}, description: 'Environment variables of the command', traits: ['service'] },
);

export const PROGRAM_ROWS = {
  env,
  cwd: option(text({ minLength: 1, maxLength: 4096 }), {
    default: null,
    description: 'The working directory of the command',
    placeholder: 'directory',
    traits: ['service'],
  }),
  stopSignal: option(SIGNAL, {
    default: 'SIGTERM',
    description: 'The first signal to the command when it is stopped: SIGINT, SIGQUIT, ...',
    syntax: 'signal',
    traits: ['service'],
  }),
  stopScope: option(oneOf('all', 'main'), {
    default: 'all',
    description:
      'Who gets that signal: all processes at once, or the main one and each other once its parent has ended',
    placeholder: 'scope',
    traits: ['service'],
    since: 3,
  }),
  mergeOutput: option(boolean, {
    default: false,
    description: 'Writes stderr of the command to its stdout, in the exact order',
  }),
  childTimeout: option(duration({ max: '1h' }), {
    default: '5s',
    description: 'How long processes that the command has started may run after its end',
  }),
};

/** A file or folder of the worker's machine, as a container sees it. Both paths are absolute. */
export interface Mount {
  readonly source: string;
  readonly target: string;
  readonly readOnly: boolean;
  /** Others may write to it at once. Stored only if it is true. */
  readonly shared?: boolean;
}
const MOUNT = object({
  source: option(ABSOLUTE_PATH, { description: "The path on the worker's machine" }),
  target: option(ABSOLUTE_PATH, { description: 'The path in the container' }),
  readOnly: option(boolean, { default: false, description: 'The container cannot change it' }),
  shared: option(boolean, {
    default: false,
    description:
      'Several instances of a service may write to it at once, or a task beside a service',
  }),
});

/** Among the users that a worker allows, this word stands for the user of each image. */
export const IMAGE_USER = 'image';

/** The flags that allow one more user, and leave the other containers with the users they have. */
export const formatUserFlags = (user: string, allowed: readonly string[]): string =>
  `--allow-user ${user}${allowed.length === 0 ? ` --allow-user ${IMAGE_USER}` : ''}`;

export const CONTAINER_ROWS = {
  command: option(WORDS, {
    default: [],
    description: 'Replaces the command of the image, but not its entry point',
    flag: null,
  }),
  env,
  cwd: option(ABSOLUTE_PATH, {
    default: null,
    description: 'The working directory in the container',
    defaultText: "the image's",
  }),
  entrypoint: option(WORDS, {
    default: null,
    description:
      "Replaces the image's entry point (with none, if it is empty), and drops its command",
    syntax: 'entrypoint',
  }),
  mounts: option(
    list(
      {
        ...MOUNT,
        toStored(value, parseTime): Mount {
          const { shared, ...mount } = MOUNT.toStored(value, parseTime);
          return shared ? { ...mount, shared } : mount;
        },
        format: ({ source, target, readOnly, shared }: Mount) =>
          `${source}:${target}${readOnly ? ':ro' : shared ? ':shared' : ''}`,
      } satisfies ValueType<InputOf<typeof MOUNT>, Mount>,
      64,
    ),
    {
      default: [],
      description: "Files or folders of the worker's machine, and their paths in the container",
      flag: 'mount',
      syntax: 'mount',
    },
  ),
  user: option(
    text({ pattern: '^[A-Za-z0-9_][A-Za-z0-9_.-]{0,63}(:[A-Za-z0-9_][A-Za-z0-9_.-]{0,63})?$' }),
    {
      default: null,
      description: 'The user of the container: USER, UID, USER:GROUP or UID:GID',
      defaultText: "the image's",
    },
  ),
  network: option(text({ pattern: '^[A-Za-z0-9][A-Za-z0-9_.-]{0,127}$' }), {
    default: null,
    description: "The container's network: none, host, or one that the engine has",
    defaultText: "the engine's own",
  }),
  hostname: option(text({ pattern: '^[A-Za-z0-9][A-Za-z0-9_.-]{0,62}$' }), {
    default: null,
    description: "The container's own host name",
    defaultText: "its id, or its service's name if that has data of its own",
  }),
  pull: option(oneOf('missing', 'always', 'never'), {
    default: 'missing',
    description: 'When the image is pulled: missing (if the engine lacks it), always or never',
    placeholder: 'when',
  }),
  pullTimeout: option(duration({ max: '1d' }), {
    default: '30m',
    description: 'How long the pull may take, or 0 for no limit',
  }),
  init: option(boolean, {
    default: true,
    description:
      "Runs the command under the engine's init, which forwards signals. false makes it process 1",
  }),
  shmSizeMiB: option(size(1, 2 ** 30), {
    default: null,
    description: "The size of the container's /dev/shm",
    defaultText: "the engine's, 64MiB",
  }),
  ulimits: option(ULIMITS, {
    default: null,
    description:
      'Resource limits by name, such as nofile: a number, or soft and hard. -1 is unlimited',
    defaultText: "the engine's",
    flag: null,
  }),
  stopSignal: option(SIGNAL, {
    default: null,
    description: 'The first signal to the container when it is stopped',
    defaultText: "the image's",
    syntax: 'signal',
  }),
  ...ENGINE_ROWS,
};

export const ROWS_BY_RUN_TYPE = { exec: PROGRAM_ROWS, container: CONTAINER_ROWS };
