/**
 * The schemas for services: their definition in a file, the result of applying that file, and the
 * views of running services.
 */

import { type Static, type TSchema, Type } from 'typebox';
import { APPLICATION_PATTERN, SERVICE_REFERENCE_PATTERN } from '../../model/application.ts';
import { ID_PATTERN, VOLUME_NAME_PATTERN } from '../../model/ids.ts';
import { VARIABLE_PATTERN } from '../../model/options/run.ts';
import {
  BEFORE_ROLLOUT_ROWS,
  CHECK_ROWS,
  INSTANCE_ROWS,
  INSTANCE_RUN_ROWS,
  MAX_REPLICAS,
  SERVICE_ROWS,
} from '../../model/options/service.ts';
import { MAX_REGISTRIES, MAX_SECRET_NAMES } from '../../model/secret.ts';
import {
  FAILURE_CAUSES,
  HEALTH_STATES,
  INSTANCE_STATES,
  MAX_SERVICES,
  PORT_NAME_PATTERN,
  ROLLOUT_STATES,
  SERVICE_ID_PATTERN,
} from '../../model/service.ts';
import { MAX_IMAGE_VOLUME_CHARS, MAX_IMAGE_VOLUMES } from '../../model/services/image-volumes.ts';
import { IMAGE_PIN_PATTERN } from '../../model/services/local-images.ts';
import {
  MAX_ROUTE_HOSTS,
  PATH_PREFIX_PATTERN,
  ROUTE_HOST_PATTERN,
} from '../../model/services/route.ts';
import { PREVIEW } from '../../model/stability.ts';
import { VolumeDefinitionSchema } from '../backups/volume-schemas.ts';
import { MAX_IMAGE_CHARS } from '../image-name.ts';
import {
  Application,
  Closed,
  closed,
  Id,
  Label,
  Nullable,
  Query,
  ReadonlyList,
  RequestId,
  SecretName,
} from './common.ts';
import { requestFields } from './options.ts';
import { ProbationViewSchema } from './probation.ts';
import { QueueOptionsSchema } from './queues.ts';
import { ScheduleBodySchema } from './schedules.ts';
import { ApplicationSecretName } from './secrets.ts';

const MAX_PORTS = 16;
const MAX_FILES = 32;

/** An object whose fields are all optional, and which rejects unknown fields. */
const OptionalFields = <Fields extends Record<string, TSchema>>(
  fields: Fields,
  description: string,
) => Type.Partial(Type.Object(fields), { ...closed, description });
const Count = (minimum: number, maximum: number, description: string) =>
  Type.Integer({ minimum, maximum, description });
const PortName = Type.String({ pattern: PORT_NAME_PATTERN });
const PortNumber = Type.Integer({ minimum: 1, maximum: 65_535 });
const Names = Type.Array(Type.String({ minLength: 1, maxLength: 128 }), {
  minItems: 1,
  maxItems: 32,
});
const Words = (description: string) =>
  ReadonlyList(Type.String({ maxLength: 32_768 }), { minItems: 1, maxItems: 4096, description });

export const ServiceDefinitionSchema = OptionalFields(
  {
    image: Type.String({
      minLength: 1,
      maxLength: MAX_IMAGE_CHARS,
      description:
        "The image from which the service's containers are created. Without an image, `command` runs as a program directly on the node",
    }),
    ...requestFields(INSTANCE_RUN_ROWS),
    ...requestFields(INSTANCE_ROWS),
    ...requestFields(SERVICE_ROWS),
    env: Type.Unsafe<Readonly<Record<string, string | { readonly secret: string }>>>(
      Type.Record(
        Type.String({ pattern: VARIABLE_PATTERN }),
        Type.Union([Type.String(), Closed({ secret: SecretName })]),
        {
          maxProperties: 1024,
          ...closed,
          description:
            'Environment variables. Each value is either a secret or a text, and a text may contain references',
        },
      ),
    ),
    files: Type.Array(
      Closed({
        target: Type.String({
          maxLength: 1024,
          description:
            'The path of the file in the container. For a program, the path is below QUORATE_FILES_DIR',
        }),
        content: Type.Optional(
          Type.String({ description: 'The text of the file, which may contain references' }),
        ),
        secret: Type.Optional(SecretName),
        mode: Type.Optional(
          Type.String({
            maxLength: 16,
            description:
              "The file's permissions in octal digits, such as '0600'. Default: 0444 in a container, and 0400 for a program",
          }),
        ),
        owner: Type.Optional(
          Type.String({
            maxLength: 129,
            description:
              "The file's owner as USER or USER:GROUP. Use numbers, or names that exist in the image. Only for containers. Default: root",
          }),
        ),
      }),
      {
        maxItems: MAX_FILES,
        description:
          'Read-only files that each instance gets. Give each file either a `content` or a `secret`',
      },
    ),
    command: Words('The program and its arguments, or the command of the container'),
    replicas: Count(
      0,
      MAX_REPLICAS,
      'How many instances to run. By default, a new service gets 1, and an existing service keeps its current number',
    ),
    mode: Type.Enum(['replicated', 'global'], {
      description: 'With `global`, the service runs one instance on each matching node',
    }),
    resources: OptionalFields(
      {
        cpu: Type.Number({
          minimum: 0,
          maximum: 10_000,
          description: 'The number of CPU cores, such as 0.5',
        }),
        memory: Type.String({ maxLength: 32, description: 'The amount of memory, such as 256MiB' }),
        slots: Count(0, 100_000, 'How many slots an instance occupies. Default: 1'),
      },
      'The resources that each instance needs',
    ),
    ports: Type.Array(
      Type.Union([
        PortName,
        Closed({
          name: PortName,
          containerPort: Type.Optional(PortNumber),
          static: Type.Optional(PortNumber),
          protocol: Type.Optional(Type.Enum(['tcp', 'udp'])),
          bind: Type.Optional(
            Type.Enum(['loopback', 'advertised', 'worker'], {
              description:
                "The address on which a container's port is published: 127.0.0.1, the node's advertised address, or the worker's --bind-address (the default)",
            }),
          ),
        }),
      ]),
      {
        maxItems: MAX_PORTS,
        description:
          "The service's ports by name. Unless a port is static, the worker picks a free port. An instance finds the number in a variable, such as QUORATE_PORT_HTTP for the port named http",
      },
    ),
    healthCheck: OptionalFields(
      {
        http: Type.String({
          // A slash, followed by printable ASCII characters without spaces.
          pattern: '^/[\\x21-\\x7e]{0,1023}$',
          description: 'The path to request. The check passes if the status is from 200 to 399',
        }),
        tcp: Type.Literal(true, {
          description: 'The check passes if the port accepts a connection',
        }),
        command: Words(
          'A command that must exit with code 0. If the service has a container, the command runs inside it',
        ),
        disable: Type.Literal(true, {
          description: "Turns off health checks, including the image's own check",
        }),
        port: Type.Union([PortName, PortNumber], {
          description:
            'The port to check. Give a name from `ports`, or the number of a private port of the container. Default: the first TCP port',
        }),
        ...requestFields(CHECK_ROWS),
      },
      SERVICE_ROWS.healthCheck.description,
    ),
    dependsOn: ReadonlyList(Type.String({ pattern: SERVICE_REFERENCE_PATTERN }), {
      maxItems: 32,
      description: 'The services that must be healthy before a new version starts',
    }),
    beforeRollout: Type.Object(
      {
        command: Words(
          "The command to run instead of the service's command. It has the service's image and environment",
        ),
        ...requestFields(BEFORE_ROLLOUT_ROWS),
      },
      { ...closed, description: SERVICE_ROWS.beforeRollout.description },
    ),
    disposable: ReadonlyList(Type.String({ pattern: '^/', maxLength: 4096 }), {
      maxItems: 64,
      description:
        'The paths in the container whose data may be lost at each update or restart, although the image declares them with VOLUME',
    }),
    updateGroup: Type.String({
      pattern: ID_PATTERN,
      description:
        'Services of one application that have the same update group are updated one at a time',
    }),
    spreadBy: {
      ...Label,
      description: 'The node label over whose values the instances are spread, such as zone',
    } as typeof Label,
    route: Type.Object(
      {
        host: Type.Optional(
          Type.String({
            pattern: ROUTE_HOST_PATTERN,
            maxLength: 253,
            description:
              'The host name to route to this service, in lower case, such as shop.example',
          }),
        ),
        hosts: Type.Optional(
          ReadonlyList(Type.String({ pattern: ROUTE_HOST_PATTERN, maxLength: 253 }), {
            minItems: 1,
            maxItems: MAX_ROUTE_HOSTS,
            description:
              'Several host names, which you can give instead of `host`. Each host gets its own router, and so its own certificate',
          }),
        ),
        pathPrefix: Type.Optional(
          Type.String({
            pattern: PATH_PREFIX_PATTERN,
            maxLength: 512,
            description:
              'Routes only the requests whose path begins with this prefix, such as /api/',
          }),
        ),
        rule: Type.Optional(
          Type.String({
            minLength: 1,
            maxLength: 1024,
            description:
              'A Traefik rule, which you can give instead of `host` and `pathPrefix`. A token that is limited to queues cannot set a rule',
          }),
        ),
        port: Type.Optional(PortName),
        entryPoints: Type.Optional(Names),
        middlewares: Type.Optional(Names),
        sticky: Type.Optional(
          Type.Boolean({
            description:
              'Keeps each browser on one instance by means of a cookie, so that a page and its scripts come from the same version during a deploy. Default: false',
          }),
        ),
        tls: Type.Optional(
          OptionalFields(
            { certResolver: Type.String({ maxLength: 128 }) },
            'Makes Traefik serve this route over TLS',
          ),
        ),
      },
      { ...closed, description: 'Which requests Traefik sends to this service' },
    ),
    queue: Type.String({
      pattern: ID_PATTERN,
      description:
        "The queue that the service belongs to, which decides which limited tokens have access. Default: the service's id",
    }),
  },
  'Programs or containers that are kept running',
);
/**
 * A service as it is written in a file (docs/guides/services.md).
 * @beta This is a preview, which is less proven than the rest of Quorate.
 */
export type ServiceDefinition = Static<typeof ServiceDefinitionSchema>;

const ByName = <Value extends TSchema>(pattern: string, value: Value, options = {}) =>
  Type.Unsafe<Readonly<Record<string, Static<Value>>>>(
    Type.Record(Type.String({ pattern }), value, {
      maxProperties: MAX_SERVICES,
      ...closed,
      ...options,
    }),
  );
const { id: _, ...ScheduleFields } = ScheduleBodySchema.properties;

/** The file of `quorate apply`. */
export const ManifestSchema = OptionalFields(
  {
    name: Type.String({
      ...PREVIEW,
      pattern: APPLICATION_PATTERN,
      description: 'Makes the file an application, which owns its services, volumes and schedules',
    }),
    singleNode: Type.Boolean({
      ...PREVIEW,
      description: 'Keeps the services, schedules and volumes of the application on one node',
    }),
    secrets: ReadonlyList(ApplicationSecretName, {
      ...PREVIEW,
      maxItems: MAX_SECRET_NAMES,
      description:
        'The secrets that the cluster stores for the application. If a service uses a secret that is not listed here, the value comes from a file on the worker',
    }),
    registries: Type.Record(
      Type.String({ pattern: '^[a-z0-9.:\\[\\]-]{1,255}$' }),
      Closed({
        username: Type.String({ minLength: 1, maxLength: 255 }),
        password: Type.Object({ secret: ApplicationSecretName }, { ...closed, writeOnly: true }),
      }),
      {
        ...closed,
        ...PREVIEW,
        maxProperties: MAX_REGISTRIES,
        description:
          "The logins for pulling the application's images, by the host name of the registry",
      },
    ),
    services: ByName(SERVICE_ID_PATTERN, ServiceDefinitionSchema, PREVIEW),
    volumes: ByName(VOLUME_NAME_PATTERN, VolumeDefinitionSchema, PREVIEW),
    queues: ByName(ID_PATTERN, QueueOptionsSchema),
    // An id of at most 96 characters, because a schedule's id prefixes the ids of its tasks.
    schedules: ByName('^[A-Za-z0-9][A-Za-z0-9._:-]{0,95}$', Closed(ScheduleFields)),
  },
  'Services, queues and schedules, by name',
);
/** Services, queues and schedules, by name. */
export type Manifest = Static<typeof ManifestSchema>;

const Differences = (description: string) =>
  Type.Array(Type.Object({ field: Type.String(), before: Type.Unknown(), after: Type.Unknown() }), {
    description: `${description}; null for an absent value. Durations are texts, and the values of \`env\` are hidden`,
  });

const Warnings = Type.Optional(
  Type.Array(
    Type.Object({
      code: Type.Enum([
        'hostNameLocal',
        'imageVolumeNotKept',
        'dependencyElsewhere',
        'secretOutdated',
        'routeConflict',
        'routeInvalid',
        'proxySilent',
        'memoryLimitUnenforced',
        'backupStoreMissing',
        'backupKept',
        'retentionKept',
        'handlerMissing',
        'handlerShared',
      ]),
      text: Type.String(),
    }),
    {
      description:
        'Warnings about settings that will work, but probably not as you intended. Missing if there are none',
    },
  ),
);

const ChangeSchema = Type.Object({
  kind: Type.Enum(['service', 'queue', 'schedule', 'volume', 'registry']),
  id: Type.String(),
  action: Type.Enum(['create', 'update', 'none', 'remove', 'keep'], {
    description:
      'What happens to this item. `keep` means that the item is no longer in the file, but is not removed. A new volume is created empty when it is first needed',
  }),
  fields: Differences('The fields that differ'),
  replacesInstances: Type.Optional(Type.Boolean()),
  warnings: Warnings,
  notes: Type.Optional(
    Type.Array(
      Type.Object({
        code: Type.Enum([
          'portPublic',
          'schedulePaused',
          'settingsKept',
          'settingsTakenOver',
          'tagNotChecked',
          'volumeNotBackedUp',
        ]),
        text: Type.String(),
      }),
      {
        description:
          'Notes about effects that you should know of, and may well have intended. Missing if there are none',
      },
    ),
  ),
  fit: Type.Optional(
    Type.Object(
      { fits: Type.Boolean(), detail: Type.String() },
      {
        description:
          "Whether the service's instances fit on the nodes. Ordinary tasks are ignored, because they will end",
      },
    ),
  ),
  version: Type.Optional(Type.Integer({ description: 'The version that is rolled out' })),
});
export const ApplyResultSchema = Type.Object({
  changes: Type.Array(ChangeSchema),
  deployment: Type.Optional(
    Type.Integer({
      description:
        'The number of the deployment that carries out these changes. Missing for a dry run, a file without a name, and a file that changes no service or schedule',
    }),
  ),
  revision: Type.Integer(),
});
/** What `apply` has changed, or would change. */
export type ApplyResult = Static<typeof ApplyResultSchema>;

/** What a worker reports about an instance. */
export const InstanceStatusSchema = Type.Object({
  health: Type.Enum(HEALTH_STATES),
  message: Nullable(Type.String({ maxLength: 512 })),
  host: Type.String({ pattern: '^[A-Za-z0-9._:-]{1,253}$' }),
  ports: Type.Record(PortName, PortNumber, { maxProperties: MAX_PORTS, ...closed }),
  /** How often this worker process has restarted the instance in place. */
  restarts: Type.Optional(Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER })),
  imageDigest: Type.Optional(Type.String({ pattern: IMAGE_PIN_PATTERN })),
  /** The paths that the image declares with VOLUME. */
  imageVolumes: Type.Optional(
    ReadonlyList(Type.String({ maxLength: MAX_IMAGE_VOLUME_CHARS }), {
      maxItems: MAX_IMAGE_VOLUMES,
    }),
  ),
});

const Ports = Type.Record(Type.String(), Type.Integer());
const InstanceViewSchema = Type.Object({
  id: Type.String({ description: 'The id of the instance, which is also the id of its task' }),
  version: Type.Integer(),
  state: Type.Enum(INSTANCE_STATES),
  draining: Type.Optional(
    Type.Literal(true, {
      description:
        'Set if the instance is finishing its work after its stop signal, and no rollout waits for it',
    }),
  ),
  nodeId: Nullable(Type.String()),
  host: Nullable(Type.String()),
  ports: Ports,
  loopbackPorts: Type.Optional(
    Type.Array(Type.String(), {
      description: 'The ports that are published on 127.0.0.1 instead of `host`',
    }),
  ),
  message: Nullable(Type.String({ description: "Why the instance's last health check failed" })),
  restarts: Type.Integer({
    description: "How many of this instance's predecessors have failed in a row",
  }),
  createdAt: Type.Number(),
  restartAt: Nullable(
    Type.Number({ description: 'If the instance has failed, this is when it will be replaced' }),
  ),
});
/**
 * One instance of a service.
 * @beta This is a preview, which is less proven than the rest of Quorate.
 */
export type InstanceView = Static<typeof InstanceViewSchema>;

const InstanceProblemSchema = Type.Object({
  code: Type.Enum(['failed', 'notHealthyYet', 'unhealthy', 'nodeLost'], {
    description:
      '`failed` means that the instance has failed, and no replacement has proven itself yet. With `notHealthyYet` it fails its health check but still has time to start, and with `unhealthy` it has no more time',
  }),
  instanceId: Type.String(),
  version: Type.Integer(),
  nodeId: Nullable(Type.String()),
  at: Type.Number({ description: 'When the problem began' }),
  reason: Type.String(),
});
export type InstanceProblem = Static<typeof InstanceProblemSchema>;

const FailureFields = {
  instanceId: Type.String(),
  version: Type.Integer(),
  nodeId: Nullable(Type.String()),
  at: Type.Number(),
  reason: Type.String(),
  cause: Type.Optional(
    Type.Enum([...FAILURE_CAUSES], {
      description:
        '`crash` if the instance exited, could not start or was unhealthy, and `lost` if it ended with its node or worker. Missing if no instance has failed',
    }),
  ),
};

const ServiceSummarySchema = Type.Object({
  id: Type.String(),
  application: Application,
  queue: Type.String(),
  mode: Type.Enum(['replicated', 'global']),
  state: Type.Enum(['ready', 'updating', 'degraded', 'removing'], {
    description:
      'The state of the service. `degraded` means that fewer instances are healthy than desired, although no rollout is in progress',
  }),
  version: Type.Integer({ description: 'The version that instances should have' }),
  counts: Type.Object({
    desired: Type.Integer(),
    healthy: Type.Integer(),
    available: Type.Integer({
      description: 'How many instances have been healthy for at least `update.minHealthyTime`',
    }),
    unregistered: Type.Optional(
      Type.Integer({
        description:
          'How many healthy instances are not available, because the rollout is waiting for their workers to register. Missing if there are none',
      }),
    ),
    updated: Type.Integer({
      description: 'How many instances are healthy and have the desired version',
    }),
    total: Type.Integer({
      description:
        'How many instances there are, including those that are waiting, starting or stopping. Instances on lost nodes do not count',
    }),
    draining: Type.Optional(
      Type.Integer({
        description:
          'How many of the `total` instances are finishing their work after their stop signal. No rollout waits for them. Missing if there are none',
      }),
    ),
  }),
  blocked: Nullable(Type.String({ description: 'Why an instance cannot start, and what to do' })),
  problems: Type.Optional(
    Type.Array(InstanceProblemSchema, {
      description:
        'Why instances do not serve now, with one example of each cause. Missing if there is no such cause',
    }),
  ),
  rollout: Type.Object({
    state: Type.Enum(ROLLOUT_STATES),
    startedAt: Type.Number(),
    failures: Type.Integer(),
    secrets: Type.Optional(
      Type.Array(Type.String(), {
        description:
          'The secrets that get a new value in this rollout. Only set while the rollout is in progress',
      }),
    ),
    failure: Nullable(
      Type.Object({
        ...FailureFields,
        instanceId: Nullable(
          Type.String({
            description:
              'The instance or `beforeRollout` task that has failed. It is null if the rollout has missed its progress deadline, or if a handler has failed its probation',
          }),
        ),
        output: Type.String(),
      }),
    ),
  }),
  held: Type.Optional(
    Type.Literal(true, {
      description: 'Set while the rollout is waiting for `dependsOn` or `beforeRollout`',
    }),
  ),
  warnings: Warnings,
  probation: Type.Optional(ProbationViewSchema),
  beforeRolloutTaskId: Type.Optional(
    Type.String({
      description:
        'The id of the latest `beforeRollout` task. That task may have been deleted since',
    }),
  ),
  /** How many instances have failed in all, including those that are no longer listed. */
  failureCount: Type.Integer(),
  createdAt: Type.Number(),
  revision: Type.Integer(),
});
/**
 * The state of a service, without its instances.
 * @beta This is a preview, which is less proven than the rest of Quorate.
 */
export type ServiceSummary = Static<typeof ServiceSummarySchema>;

export const ServiceViewSchema = Type.Object({
  ...ServiceSummarySchema.properties,
  definition: ServiceDefinitionSchema,
  versions: Type.Array(
    Type.Object({
      number: Type.Integer(),
      createdAt: Type.Number(),
      /** What the version runs, as a text for people. */
      runs: Type.String(),
      healthy: Type.Integer({ description: 'How many healthy instances run this version' }),
      hasServed: Type.Boolean({
        description:
          'Whether the version has served, and no rollback has left it behind. Only such a version is a safe target of a rollback',
      }),
      hasFailed: Type.Boolean({
        description:
          "Whether the version's rollout has failed, or the version has crashed and was left behind",
      }),
      neverStarted: Type.Optional(
        Type.Literal(true, {
          description:
            'Set if the version has not passed its `dependsOn` and `beforeRollout`. A rollback to such a version is refused',
        }),
      ),
      changes: Differences('How this version differs from the previous version in this list'),
      imageDigest: Type.Optional(
        Nullable(
          Type.String({
            description:
              "The digest of the container's image. It is null until the image has been pulled from a registry",
          }),
        ),
      ),
    }),
  ),
  instances: Type.Array(InstanceViewSchema),
  failures: Type.Array(Type.Object(FailureFields), {
    description: 'The most recent failures of instances, oldest first',
  }),
});
/**
 * A service with its definition, instances and latest failures.
 * @beta This is a preview, which is less proven than the rest of Quorate.
 */
export type ServiceView = Static<typeof ServiceViewSchema>;

export const ServicesResponseSchema = Type.Object({
  services: Type.Array(ServiceSummarySchema),
  revision: Type.Integer(),
});

const EndpointSchema = Type.Object({
  id: Type.String(),
  version: Type.Integer(),
  nodeId: Type.String(),
  host: Type.String(),
  ports: Ports,
});
/**
 * Where a healthy instance listens.
 * @beta This is a preview, which is less proven than the rest of Quorate.
 */
export type ServiceEndpoint = Static<typeof EndpointSchema>;
export const EndpointsResponseSchema = Type.Object({ endpoints: Type.Array(EndpointSchema) });

/** A dynamic configuration of Traefik, for its HTTP provider. */
export const TraefikConfigSchema = Type.Object({
  http: Type.Optional(
    Type.Object({
      routers: Type.Optional(Type.Record(Type.String(), Type.Unknown())),
      services: Type.Record(Type.String(), Type.Unknown()),
    }),
  ),
});

export const ScaleServiceBodySchema = Closed({
  replicas: Count(0, MAX_REPLICAS, 'How many instances to run'),
});
export const RestartServiceBodySchema = Closed({
  requestId: RequestId,
  migrate: Type.Optional(
    Type.Boolean({
      description: "Run the service's `beforeRollout` again before the instances are replaced",
    }),
  ),
});
export const RollbackServiceBodySchema = Closed({
  version: Type.Optional(
    Count(
      1,
      Number.MAX_SAFE_INTEGER,
      'The version to return to. Default: the most recent version that has served, other than the current version and those that were superseded during their rollout',
    ),
  ),
  requestId: RequestId,
});
export const ServiceTargetsQuerySchema = Query({ service: Id, port: PortName });
