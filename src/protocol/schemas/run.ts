import { Type } from 'typebox';
import type { ContainerOptions } from '../../model/model.js';
import { MAX_IMAGE_CHARS } from '../image-name.js';
import { Duration, Id, type SchemasOf, closed } from './common.js';

/** Signals that a program can catch or that end it, by name (signal(7)). */
const STOP_SIGNAL_PATTERN =
  '^SIG(HUP|INT|QUIT|ABRT|KILL|USR1|USR2|ALRM|TERM|CONT|PWR|WINCH|IO|RTMIN(\\+[0-9]{1,2})?|RTMAX(-[0-9]{1,2})?)$';

/** The names that a process can have. Some shells drop names such as `a.b`. */
const ENVIRONMENT_NAME_PATTERN = '^[^=\\x00-\\x1f\\x7f]{1,256}$';

const Environment = Type.Record(
  Type.String({ pattern: ENVIRONMENT_NAME_PATTERN }),
  Type.String({ maxLength: 131_072 }),
  { maxProperties: 1024, ...closed },
);

const AbsolutePath = Type.String({ pattern: '^/', maxLength: 4096 });

/** The schemas of the options of a container (CONTAINER_OPTIONS in model/model.ts). */
export const ContainerSchemas = {
  command: Type.Array(Type.String({ maxLength: 131_072 }), {
    maxItems: 4096,
    description: 'Replaces the command of the image, but not its entry point',
  }),
  entrypoint: Type.Array(Type.String({ maxLength: 131_072 }), {
    maxItems: 4096,
    description: 'Replaces the entry point of the image, and drops its command. Empty for none',
  }),
  env: Environment,
  cwd: AbsolutePath,
  mounts: Type.Array(
    Type.Object(
      {
        source: AbsolutePath,
        target: AbsolutePath,
        readOnly: Type.Optional(Type.Boolean()),
        shared: Type.Optional(
          Type.Boolean({ description: 'For a service: several instances may write to it at once' }),
        ),
      },
      {
        ...closed,
        description: "A file or folder of the worker's machine, and its path in the container",
      },
    ),
    { maxItems: 64 },
  ),
  user: Type.String({
    pattern: '^[A-Za-z0-9_][A-Za-z0-9_.-]{0,63}(:[A-Za-z0-9_][A-Za-z0-9_.-]{0,63})?$',
    description: 'USER, UID, USER:GROUP or UID:GID',
  }),
  network: Type.String({
    pattern: '^[A-Za-z0-9][A-Za-z0-9_.-]{0,127}$',
    description: 'none, host, or a network that the engine has',
  }),
  pull: Type.Enum(['missing', 'always', 'never'], { description: 'When the image is pulled' }),
  pullTimeout: Duration('run.pullTimeout', 'How long a pull may take; 0 for no limit'),
  shmSizeMiB: Type.Integer({ minimum: 1, maximum: 2 ** 30, description: 'The size of /dev/shm' }),
  stopSignal: Type.String({ pattern: STOP_SIGNAL_PATTERN }),
} satisfies SchemasOf<ContainerOptions>;

export const RunSchema = Type.Union([
  Type.Object(
    {
      type: Type.Literal('exec'),
      argv: Type.Array(Type.String({ maxLength: 131_072 }), { minItems: 1, maxItems: 4096 }),
      env: Type.Optional(Environment),
      cwd: Type.Optional(Type.String({ minLength: 1, maxLength: 4096 })),
      stopSignal: Type.Optional(Type.String({ pattern: STOP_SIGNAL_PATTERN })),
      mergeOutput: Type.Optional(Type.Boolean()),
      childTimeout: Type.Optional(
        Duration('run.childTimeout', 'How long child processes may outlive the program'),
      ),
    },
    closed,
  ),
  Type.Object(
    {
      type: Type.Literal('container'),
      image: Type.String({ minLength: 1, maxLength: MAX_IMAGE_CHARS }),
      ...Type.Partial(Type.Object(ContainerSchemas)).properties,
    },
    closed,
  ),
  Type.Object(
    { type: Type.Literal('handler'), name: Id, input: Type.Optional(Type.Unknown()) },
    closed,
  ),
]);
