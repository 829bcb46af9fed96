/** The options of programs and containers: the fields of a task's `run`. */

import { COLLECT } from './collect.ts';
import { ENGINE_ROWS } from './engine.ts';
import { type InputOf, option, type ValueType } from './option.ts';
import {
  adjust,
  boolean,
  duration,
  list,
  type MapOf,
  map,
  object,
  oneOf,
  size,
  sortedKeys,
  text,
} from './types.ts';
import { ULIMITS } from './ulimits.ts';

export const WORDS = list(text({ maxLength: 131_072 }), 4096);
const ABSOLUTE_PATH = text({ pattern: '^/', maxLength: 4096 });

/** The names of signals that a program can catch, or that end the program (signal(7)). */
const SIGNAL = text({
  pattern:
    '^SIG(HUP|INT|QUIT|ABRT|KILL|USR1|USR2|ALRM|TERM|CONT|PWR|WINCH|IO|RTMIN(\\+[0-9]{1,2})?|RTMAX(-[0-9]{1,2})?)$',
});

/** The valid names of environment variables. Some shells drop names such as `a.b`. */
export const VARIABLE_PATTERN = '^[^=\\x00-\\x1f\\x7f]{1,256}$';

const env = option(
  {
    ...adjust(map(VARIABLE_PATTERN, text({ maxLength: 131_072 }), 1024), sortedKeys),
    // Show only the names, because values may be secrets and others often see the screen.
    format: (variables: MapOf<string>) => Object.keys(variables).join(', '),
  },
  { default: {}, description: 'Environment variables of the command', traits: ['service'] },
);

/** The options for what is sent with a job (tasks/archive.ts). A service cannot have them. */
export const ARCHIVE_ROWS = {
  archiveSha256: option(text({ minLength: 1, maxLength: 64 }), {
    default: null,
    description:
      'The hash of the `archive` that was sent with the task or its workflow, in base64. The manager sets it, and only the submitter and admins see it',
    flag: null,
    since: 12,
    preview: true,
  }),
  stdin: option(oneOf('empty', 'unreadable', 'sent', 'sentAlone'), {
    default: 'empty',
    description:
      "What the command reads from stdin. With sent, that is the file .quorate-stdin of the `archive`. With sentAlone, the archive also does not become the working directory. With unreadable, a program's reads fail",
    flag: null,
    since: 12,
    preview: true,
  }),
};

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
    description: 'The signal that is sent first to stop the command: SIGINT, SIGQUIT, ...',
    syntax: 'signal',
    traits: ['service'],
  }),
  stopScope: option(oneOf('all', 'main'), {
    default: 'all',
    description:
      'Which processes get the stop signal. With all, every process gets it at once. With main, the main process gets it first, and each other process gets it when its parent has ended',
    placeholder: 'scope',
    traits: ['service'],
  }),
  mergeOutput: option(boolean, {
    default: false,
    description:
      "Sends the command's stderr to its stdout, so that the output keeps its exact order",
  }),
  childTimeout: option(duration({ max: '1h' }), {
    default: '5s',
    description:
      "How long the command's child processes may keep running after the command has ended",
  }),
  ...ARCHIVE_ROWS,
  collect: COLLECT,
};

/** A file or folder of the worker's machine, as a container sees it. Both paths are absolute. */
export interface Mount {
  readonly source: string;
  readonly target: string;
  readonly readOnly: boolean;
  /** Other tasks may write to the mount at the same time. Stored only if it is true. */
  readonly shared?: boolean;
}
const MOUNT_FIELDS = object({
  source: option(ABSOLUTE_PATH, { description: "The path on the worker's machine" }),
  target: option(ABSOLUTE_PATH, { description: 'The path in the container' }),
  readOnly: option(boolean, {
    default: false,
    description: 'Makes the mount read-only for the container',
  }),
  shared: option(boolean, {
    default: false,
    description:
      'Lets several instances of a service write to the mount at once, or lets a task write to it while a service does',
  }),
});

const MOUNT: ValueType<InputOf<typeof MOUNT_FIELDS>, Mount> = {
  ...MOUNT_FIELDS,
  toStored(value, parseTime) {
    const { shared, ...mount } = MOUNT_FIELDS.toStored(value, parseTime);
    return shared ? { ...mount, shared } : mount;
  },
  format({ source, target, readOnly, shared }) {
    const paths = `${source}:${target}`;
    if (readOnly) return `${paths}:ro`;
    return shared ? `${paths}:shared` : paths;
  },
};

/** Among the users that a worker allows, this word stands for the user of each image. */
export const IMAGE_USER = 'image';

/** The worker flags that allow one more user, without changing the users of other containers. */
export function formatUserFlags(user: string, allowed: readonly string[]): string {
  const flag = `--allow-user ${user}`;
  return allowed.length === 0 ? `${flag} --allow-user ${IMAGE_USER}` : flag;
}

/** The options of a container that a service has too. */
export const SERVICE_CONTAINER_ROWS = {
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
      "Replaces the image's entry point and drops the image's command. The value is the new entry point (empty for none)",
    syntax: 'entrypoint',
  }),
  mounts: option(list(MOUNT, 64), {
    default: [],
    description:
      "Files or folders on the worker's machine, each with the path at which the container sees it",
    flag: 'mount',
    syntax: 'mount',
  }),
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
    description:
      "The container's network: none, host, or the name of a network of the container engine",
    defaultText: "the engine's own",
  }),
  hostname: option(text({ pattern: '^[A-Za-z0-9][A-Za-z0-9_.-]{0,62}$' }), {
    default: null,
    description: "The container's own host name",
    defaultText: "its id, or its service's name if that has data of its own",
  }),
  pull: option(oneOf('missing', 'always', 'never'), {
    default: 'missing',
    description:
      'When to pull the image: missing (only if the engine does not have it), always or never',
    placeholder: 'when',
  }),
  pullTimeout: option(duration({ max: '1d' }), {
    default: '30m',
    description: 'How long the pull may take, or 0 for no limit',
  }),
  init: option(boolean, {
    default: true,
    description:
      "Runs the command under the engine's init process, which forwards signals. With false, the command itself is process 1",
  }),
  shmSizeMiB: option(size(1, 2 ** 30), {
    default: null,
    description: "The size of the container's /dev/shm",
    defaultText: "the engine's, 64MiB",
  }),
  ulimits: option(ULIMITS, {
    default: null,
    description:
      'Resource limits by name, such as nofile. Each limit is a number, or a soft and a hard value. -1 means unlimited',
    defaultText: "the engine's",
    flag: null,
  }),
  stopSignal: option(SIGNAL, {
    default: null,
    description: 'The signal that is sent first to stop the container',
    defaultText: "the image's",
    syntax: 'signal',
  }),
  ...ENGINE_ROWS,
};

export const CONTAINER_ROWS = { ...SERVICE_CONTAINER_ROWS, ...ARCHIVE_ROWS, collect: COLLECT };

export const ROWS_BY_RUN_TYPE = { exec: PROGRAM_ROWS, container: CONTAINER_ROWS };
