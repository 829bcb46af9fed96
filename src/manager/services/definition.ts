/**
 * Converts between the definition of a service, as a user writes it, and its stored form. The
 * stored form has `settings` for the service as a whole, and a `template` from which each instance
 * is created. `parseService` converts in one direction, and `toDefinition` in the other.
 *
 * The `*_ROWS` tables describe options, with one row for each option's syntax and default.
 */

import { nonDefaultFields } from '../../cluster/codec/fields.ts';
import { inScope, scopeOf } from '../../model/access/scope.ts';
import { toLocalName } from '../../model/application.ts';
import type { TaskId } from '../../model/ids.ts';
import { CONTAINER_ROWS } from '../../model/options/run.ts';
import {
  CHECK_ROWS,
  INSTANCE_PROGRAM_ROWS,
  INSTANCE_ROWS,
  INSTANCE_RUN_ROWS,
  SERVICE_ROWS,
} from '../../model/options/service.ts';
import {
  findDefaultPort,
  findSingleWriterData,
  type HealthCheck,
  type InstanceTemplate,
  isReachable,
  type Port,
  type Service,
  type ServiceSettings,
} from '../../model/service.ts';
import { TASK_OPTIONS, type TaskSpecOptions } from '../../model/task.ts';
import { optionsOf } from '../../model/tasks/spec.ts';
import { hasRule, RULES } from '../../model/versions.ts';
import { toVolumeVariable } from '../../model/volume.ts';
import { didYouMean } from '../../protocol/did-you-mean.ts';
import { type FieldPath, fieldError, QuorateError } from '../../protocol/errors.ts';
import type { ServiceDefinition } from '../../protocol/schemas/services.ts';
import type { TaskRequest } from '../../protocol/schemas/task-requests.ts';
import { parseBytes } from '../../protocol/sizes.ts';
import type { Replica } from '../replica/replica.ts';
import { formatTooEarly } from '../shared/errors.ts';
import { requireSize } from '../shared/json-size.ts';
import type { Caller } from '../shared/roles.ts';
import { parseOptions } from '../tasks/options.ts';
import { toTaskSpec, validateTask } from '../tasks/spec.ts';
import { checkRoute } from './routes.ts';
import {
  omitPortVariables,
  parseReferences,
  parseRunConfig,
  type ServiceFinder,
  toConfigFields,
} from './run-config.ts';

/** The size limit of a template, which is small because each instance has a copy. */
const MAX_TEMPLATE_BYTES = 64 << 10;
/** The size limit of a version, with its files and checks. All versions share one record. */
const MAX_VERSION_BYTES = 512 << 10;
const MAX_MEMORY_MIB = 100_000_000;
const TASK_FIELDS = Object.keys(INSTANCE_ROWS);
const RUN_FIELDS = Object.keys(INSTANCE_RUN_ROWS);

export interface ParsedService {
  readonly settings: ServiceSettings;
  readonly template: InstanceTemplate;
}

/**
 * Fills in the defaults, and checks what the schema cannot. The field paths in errors are relative
 * to the service.
 */
export function parseService(
  replica: Replica,
  id: string,
  definition: ServiceDefinition,
  caller: Caller | null,
  find: ServiceFinder = () => undefined,
  application = '',
): ParsedService {
  const found = replica.state.services.byId.get(id);
  // Take no defaults from a service outside the caller's scope, because an error could reveal them.
  // The command is rejected later in that case.
  const existing = found && inScope(scopeOf(caller), found.queue) ? found : undefined;
  const { queue = existing?.queue ?? id, route = null, spreadBy = null } = definition;
  const options = parseOptions(replica, SERVICE_ROWS, definition);

  const ports = parsePorts(definition);
  if (route !== null) {
    checkRoutedPort(ports, route.port);
    checkRoute(replica, route, caller);
  }

  if (spreadBy !== null && definition.mode === 'global')
    throw fieldError(['spreadBy'], 'a global service runs on every matching node: remove it');
  const replicas = parseReplicas(definition, existing?.isRemoving ? undefined : existing);

  const { config, ...variables } = parseRunConfig(definition);
  const addresses = parseReferences(definition, ports, find, application);

  const { updateGroup = null } = definition;
  if (updateGroup !== null && !application)
    throw fieldError(['updateGroup'], 'a group is part of an application: give the file a name');

  // In this form, `env` has only texts, and all secrets are listed in `secrets`.
  const withPlainEnv = { ...definition, ...variables };
  const task = parseTask(replica, id, queue, withPlainEnv, caller);
  const update = parseUpdate(definition, options.update, findSingleWriterData(task));
  const dependsOn = [...new Set(definition.dependsOn?.map((name) => find(name)?.id ?? name))];
  const { timeout } = options.beforeRollout ?? SERVICE_ROWS.beforeRollout.default;
  const beforeRollout = parseBeforeRollout(replica, id, queue, withPlainEnv, caller);

  const service: ParsedService = {
    settings: {
      id,
      queue,
      replicas,
      spreadBy,
      update,
      updateGroup,
      route,
      dependsOn,
      ...(application && { application }),
    },
    template: {
      ...(application && definition.image && { isInApplication: true }),
      ...config,
      ...(addresses.length > 0 && { addresses }),
      task,
      ports,
      healthCheck: parseHealthCheck(definition, options.healthCheck, ports),
      shutdownDelay: options.shutdownDelay ?? getDefaultDelayMs(definition),
      ...(beforeRollout && { beforeRollout: { ...beforeRollout, timeout } }),
      ...parseDisposable(replica, definition),
    },
  };
  requireSize(service, MAX_VERSION_BYTES, 'it', 'move the data to an image or a mount');
  return service;
}

function parseDisposable({ state }: Replica, { disposable = [], image }: ServiceDefinition) {
  if (disposable.length === 0) return null;
  if (image === undefined)
    throw fieldError(['disposable'], 'it is for containers: add an image, or remove it');

  const gated = { option: 'disposable', version: RULES.coveredImageVolumes };
  if (!hasRule(state, 'coveredImageVolumes'))
    throw new QuorateError('upgradeUnfinished', formatTooEarly(gated, state.version));
  return { disposable };
}

function checkRoutedPort(ports: readonly Port[], name: string | undefined): void {
  const routed = requirePort(ports, name, 'route');
  if (ports.some((port) => port.name === routed && !isReachable(port)))
    throw fieldError(
      ['route'],
      `proxies use the node's address: give port ${routed} bind: advertised`,
    );
}

const getDefaultDelayMs = ({ ports = [], exclusive }: ServiceDefinition): number =>
  ports.length > 0 && !exclusive ? SERVICE_ROWS.shutdownDelay.default : 0;

/** For each field whose default depends on other fields: whether it has that default. */
export function findDerived(service: ParsedService): Record<string, boolean> {
  const { healthCheck, ports, shutdownDelay, task } = service.template;
  const { maxSurge, maxUnavailable } = service.settings.update;
  const definition = { ...toDefinition(service), update: {} };
  // Parsing an empty `update` gives the defaults for this service.
  const update = parseUpdate(definition, undefined, findSingleWriterData(task));
  const checksPort = healthCheck != null && 'port' in healthCheck;
  return {
    'healthCheck.port': !checksPort || healthCheck.port === findDefaultPort(ports)?.name,
    'update.maxSurge': maxSurge === update.maxSurge,
    'update.maxUnavailable': maxUnavailable === (maxSurge === 0 ? 1 : 0),
    shutdownDelay: shutdownDelay === getDefaultDelayMs(definition),
  };
}

/** Returns null for a global service. Without `replicas`, a service keeps its current number. */
function parseReplicas(definition: ServiceDefinition, existing?: Service) {
  const { mode, replicas, exclusive, volumes = [] } = definition;
  const unsharedVolume = volumes.find(({ readOnly, shared }) => !readOnly && !shared);
  if (mode === 'global') {
    if (volumes.length > 0)
      throw fieldError(
        ['volumes'],
        'a volume is on one node, and a global service on all: use mounts',
      );
    if (replicas !== undefined)
      throw fieldError(['replicas'], 'a global service has one instance on each node: remove it');
    if (exclusive)
      throw fieldError(['exclusive'], 'a global service has many instances: remove one');
    return null;
  }

  if (exclusive && (replicas ?? 1) > 1)
    throw fieldError(['replicas'], 'an exclusive service has one replica: remove it');
  if (unsharedVolume && (replicas ?? 1) > 1)
    throw fieldError(
      ['replicas'],
      `volume ${unsharedVolume.name} has one writer: remove replicas, or give the volume readOnly: true or shared: true`,
    );

  if (replicas !== undefined) return replicas;
  const current = existing?.replicas ?? 1;
  return exclusive || unsharedVolume ? Math.min(current, 1) : current;
}

/**
 * Decides how many extra instances (`maxSurge`) and missing instances (`maxUnavailable`) an update
 * may have. `update` is what the user wrote, and `parsed` is the same with the general defaults.
 * `singleWriterData` names the volume or mount that only one instance may write to, if any.
 */
function parseUpdate(
  { update = {}, exclusive, ports }: ServiceDefinition,
  parsed = SERVICE_ROWS.update.default,
  singleWriterData?: string,
): ServiceSettings['update'] {
  const asksForOverlap = Boolean(update.maxSurge) || update.maxUnavailable === 0;
  if (singleWriterData !== undefined && asksForOverlap)
    throw fieldError(
      ['update', update.maxSurge ? 'maxSurge' : 'maxUnavailable'],
      `an instance stops before its replacement starts, because both would write to ${singleWriterData}: remove it, or give the mount readOnly: true or shared: true`,
    );
  if (exclusive && update.maxSurge)
    throw fieldError(
      ['update', 'maxSurge'],
      'an exclusive instance stops before its replacement starts: remove it',
    );

  // A replacement needs the static ports of its predecessor, unless another node is free.
  const isStatic = ports?.some((port) => typeof port !== 'string' && port.static !== undefined);
  const stopsFirst = exclusive || singleWriterData || (isStatic && update.maxUnavailable !== 0);
  const maxSurge = update.maxSurge ?? (stopsFirst ? 0 : parsed.maxSurge);
  const maxUnavailable = update.maxUnavailable ?? (maxSurge === 0 ? 1 : parsed.maxUnavailable);
  if (maxSurge + maxUnavailable === 0)
    throw fieldError(
      ['update', 'maxUnavailable'],
      'with a maxSurge of 0 no update could begin: give 1 or more',
    );

  const { probation, warmUp, ...stored } = parsed;
  return {
    ...stored,
    maxSurge,
    maxUnavailable,
    ...(!probation && { probation }),
    ...(warmUp !== SERVICE_ROWS.update.default.warmUp && { warmUp }),
  };
}

function parsePorts({ ports = [], image, network }: ServiceDefinition): Port[] {
  if (ports.length > 0 && network === 'none')
    throw fieldError(['ports'], 'a container without a network has none: remove ports or network');

  const parsed = ports.map((port): Port => {
    if (typeof port === 'string') return { name: port, containerPort: null };
    const { protocol, bind = 'worker', containerPort = null, ...rest } = port;
    return {
      ...rest,
      containerPort,
      ...(protocol === 'udp' && { protocol }),
      ...(bind !== 'worker' && { bind }),
    };
  });

  const usesNodeNetwork = image === undefined || network === 'host';
  for (const [index, port] of parsed.entries()) {
    checkPort(port, parsed.slice(0, index), usesNodeNetwork);
  }
  return parsed;
}

function checkPort(port: Port, earlier: readonly Port[], usesNodeNetwork: boolean): void {
  const index = earlier.length;
  if (earlier.some(({ name }) => name === port.name))
    throw fieldError(['ports', index], `two ports are named ${port.name}: rename one`);

  if (port.containerPort !== null && usesNodeNetwork)
    throw fieldError(
      ['ports', index, 'containerPort'],
      'only a container with a network of its own has one: remove it',
    );
  if (port.bind && usesNodeNetwork)
    throw fieldError(
      ['ports', index, 'bind'],
      "a program, or a container on the node's network, chooses itself where it listens: remove it",
    );

  for (const field of ['containerPort', 'static'] as const) {
    const isTaken = earlier.some(
      (other) => other[field] === port[field] && other.protocol === port.protocol,
    );
    if (port[field] && isTaken)
      throw fieldError(
        ['ports', index, field],
        `two ports have the number ${port[field]}: remove one`,
      );
  }
}

/** Returns the name of a TCP port, by default the first. */
function requirePort(ports: readonly Port[], name: string | undefined, section: string): string {
  const port =
    name === undefined ? findDefaultPort(ports) : ports.find((port) => port.name === name);
  if (port?.protocol === 'udp')
    throw fieldError([section, 'port'], `${name} is a UDP port: name a TCP port`);
  if (port !== undefined) return port.name;

  if (name === undefined)
    throw fieldError([section], 'it needs a port: add one, as in ports: [http]');
  const names = ports.map((known) => known.name);
  const advice = didYouMean(name, names) || ': add it to ports';
  throw fieldError([section, 'port'], `the service has no port ${name}${advice}`);
}

function parseHealthCheck(
  { healthCheck, image, network }: ServiceDefinition,
  { headers, ...timing } = SERVICE_ROWS.healthCheck.default,
  ports: readonly Port[],
): HealthCheck | null {
  if (healthCheck === undefined) return null;

  const { http, tcp, command, disable, port } = healthCheck;
  if ([http, tcp, command, disable].filter((kind) => kind !== undefined).length > 1)
    throw fieldError(['healthCheck'], 'give only one of http, tcp, command and disable');
  const hasHeaders = Object.keys(headers).length > 0;
  if (hasHeaders && http === undefined)
    throw fieldError(['healthCheck', 'headers'], 'only an http check sends them: remove them');

  if (disable) return { type: 'none' };
  if (command === undefined) {
    // A number is a port inside the container, which need not be listed in `ports`.
    const isPrivate = typeof port === 'number';
    const hasOwnNetwork = image !== undefined && network !== 'host' && network !== 'none';
    if (isPrivate && !hasOwnNetwork)
      throw fieldError(
        ['healthCheck', 'port'],
        'only a container with a network of its own has private ports: give a name from ports',
      );
    const target = { ...timing, port: isPrivate ? port : requirePort(ports, port, 'healthCheck') };
    return http === undefined
      ? { ...target, type: 'tcp' }
      : { ...target, type: 'http', path: http, ...(hasHeaders && { headers }) };
  }

  if (port !== undefined)
    throw fieldError(['healthCheck', 'port'], 'a command has no port: remove it');
  if (command[0] === '' || command.some((word) => word.includes('\0')))
    throw fieldError(
      ['healthCheck', 'command'],
      'it must name a program, and have no NUL character',
    );
  return { ...timing, type: 'command', argv: command };
}

const pick = (from: object, names: readonly string[]): object =>
  Object.fromEntries(Object.entries(from).filter(([name]) => names.includes(name)));

function parseRun(definition: ServiceDefinition): TaskRequest['run'] {
  const { image } = definition;
  const options: Omit<ServiceDefinition, 'env'> = pick(definition, RUN_FIELDS);
  const refuseFieldsOutside = (rows: object, advice: string): void => {
    const stray = Object.keys(options).find((name) => name !== 'command' && !(name in rows));
    if (stray !== undefined) throw fieldError([stray], advice);
  };

  if (image !== undefined) {
    refuseFieldsOutside(CONTAINER_ROWS, 'it is for programs: remove it, or the image');
    return { ...options, type: 'container', image };
  }

  const { command: argv, ...rest } = options;
  if (argv === undefined) throw fieldError(['command'], 'give a command, an image, or both');
  refuseFieldsOutside(INSTANCE_PROGRAM_ROWS, 'it is for containers: add an image, or remove it');
  return { ...rest, type: 'exec', argv };
}

function parseTask(
  replica: Replica,
  id: string,
  queue: string,
  definition: ServiceDefinition,
  caller: Caller | null,
): InstanceTemplate['task'] {
  const { cpu = 0, memory = '0MiB', slots = 1 } = definition.resources ?? {};
  const memoryMiB = Math.ceil(parseBytes(memory) / 2 ** 20);
  if (Number.isNaN(memoryMiB) || memoryMiB > MAX_MEMORY_MIB)
    throw fieldError(
      ['resources', 'memory'],
      `${JSON.stringify(memory)} is not a size: write 256MiB or 2G`,
    );

  const request: TaskRequest = {
    stopTimeout: INSTANCE_ROWS.stopTimeout.default,
    ...pick(definition, TASK_FIELDS),
    run: parseRun(definition),
    resources: { cpuMillis: Math.round(cpu * 1000), memoryMiB, slots },
  };

  const deps = { replica, maxTaskBytes: Number.POSITIVE_INFINITY, isTemplate: true };
  // A secret may have the same name as a variable of `env`, if the secret goes into a file or into
  // another variable. Leave such secrets out, so that they are not taken for a clash.
  const secrets = definition.secrets?.filter((name) => definition.env?.[name] === undefined) ?? [];
  const bytesOrProblem = validateTask(deps, { ...request, queue, secrets }, id as TaskId, caller);
  if (typeof bytesOrProblem !== 'number') {
    const { code, path = [], reason = bytesOrProblem.detail } = bytesOrProblem;
    throw fieldError(toServicePath(path), reason, 'body', code);
  }
  if (bytesOrProblem > MAX_TEMPLATE_BYTES)
    throw new QuorateError(
      'bodyTooLarge',
      `it has about ${bytesOrProblem} bytes, and at most ${MAX_TEMPLATE_BYTES} are allowed: move the data to files`,
    );

  // A template has no id and no submitter.
  const spec = toTaskSpec(replica, request, '' as TaskId, null);
  return {
    id: spec.id,
    run: spec.run,
    ...nonDefaultFields<TaskSpecOptions>(TASK_OPTIONS, optionsOf(spec)),
  };
}

/**
 * Translates the path of an error from a task to a service, which has the fields of `run` at the
 * top level, and says `command` instead of `argv`.
 */
function toServicePath(taskPath: FieldPath): FieldPath {
  const path = taskPath[0] === 'run' ? taskPath.slice(1) : taskPath;
  return path[0] === 'argv' ? ['command', ...path.slice(1)] : path;
}

/** Nothing can be opened or created below this path. */
const NO_VOLUME_PATH = '/dev/null/beforeRollout-has-no-writable-volumes';

/**
 * The `beforeRollout` task runs while the old instances are still serving. It inherits the
 * service's definition, except for what cannot be shared, such as devices.
 *
 * If the task tries to write to the instances' data, the write must fail, instead of seeming to
 * succeed in the task's own files. So a container gets that data read-only. Read-only access cannot
 * be enforced for a program, which gets an unusable path instead.
 */
function parseBeforeRollout(
  replica: Replica,
  id: string,
  queue: string,
  definition: ServiceDefinition,
  caller: Caller | null,
): InstanceTemplate['task'] | undefined {
  const {
    beforeRollout,
    mounts,
    volumes = [],
    devices: _,
    hostname: _name,
    containerLabels: _labels,
    ...inherited
  } = definition;
  if (beforeRollout === undefined) return undefined;

  const isProgram = definition.image === undefined;
  const withheld = isProgram ? volumes.filter(({ readOnly }) => !readOnly) : [];
  // Only the id of an application's service has a dot.
  const application = id.split('.').at(-2);
  const paths = withheld.map(({ name }) => [
    toVolumeVariable(toLocalName(application, name)),
    NO_VOLUME_PATH,
  ]);

  const own = {
    command: beforeRollout.command,
    env: { ...omitPortVariables(inherited.env), ...Object.fromEntries(paths) },
    volumes: volumes
      .filter((volume) => !withheld.includes(volume))
      .map(({ shared: _, ...use }) => ({ ...use, readOnly: true })),
    exclusive: true,
    resources: { slots: 0 },
    ...(mounts && {
      mounts: mounts.map(({ shared: _, ...mount }) => ({ ...mount, readOnly: true })),
    }),
  };

  try {
    return parseTask(replica, id, queue, { ...inherited, ...own }, caller);
  } catch (error) {
    if (!(error instanceof QuorateError)) throw error;
    throw fieldError(['beforeRollout', ...(error.path ?? [])], error.reason, 'body', error.code);
  }
}

function toCheckDefinition(check: HealthCheck): ServiceDefinition['healthCheck'] {
  if (check.type === 'none') return { disable: true };
  const options = pick(check, Object.keys(CHECK_ROWS));
  if (check.type === 'command') return { command: check.argv, ...options };
  return {
    ...(check.type === 'http' ? { http: check.path } : { tcp: true }),
    port: check.port,
    ...options,
  };
}

function toPortDefinition({ containerPort, ...rest }: Port): object | string {
  const port = { ...rest, ...(containerPort !== null && { containerPort }) };
  return Object.keys(port).length > 1 ? port : port.name;
}

const getCommand = ({ run }: InstanceTemplate['task']) =>
  run.type === 'exec' ? run.argv : run.type === 'container' && run.command;

const formatMemory = (mib: number): string =>
  mib > 0 && mib % 1024 === 0 ? `${mib / 1024}GiB` : `${mib}MiB`;

/** Converts a stored service back to a definition, with the defaults spelled out. */
export function toDefinition({ settings, template }: ParsedService): ServiceDefinition {
  const { queue, replicas, spreadBy, update, route, dependsOn } = settings;
  const { task, ports, healthCheck, shutdownDelay, beforeRollout } = template;
  const { run, resources } = task;

  const fields = {
    ...(run.type === 'exec' && { command: run.argv }),
    ...pick(run, ['image', ...RUN_FIELDS]),
    ...(replicas === null ? { mode: 'global' } : { replicas }),
    resources: resources && {
      cpu: resources.cpuMillis / 1000,
      memory: formatMemory(resources.memoryMiB),
      slots: resources.slots,
    },
    ports: ports.length > 0 ? ports.map(toPortDefinition) : null,
    healthCheck: healthCheck && toCheckDefinition(healthCheck),
    dependsOn: dependsOn?.length ? dependsOn : null,
    beforeRollout: beforeRollout && {
      command: getCommand(beforeRollout),
      timeout: beforeRollout.timeout,
    },
    disposable: template.disposable,
    spreadBy,
    update,
    updateGroup: settings.updateGroup,
    shutdownDelay,
    route,
    queue,
    stopTimeout: TASK_OPTIONS.stopTimeout,
    ...pick(task, TASK_FIELDS),
    ...toConfigFields(template),
  };
  return Object.fromEntries(Object.entries(fields).filter(([, value]) => value != null));
}
