/** The secret variables, files and references in the definition of a service. */

import { isWithin } from '../../cluster/queries/services/services.ts';
import { listTmpfsTargets } from '../../model/options/engine.ts';
import { sortedKeys } from '../../model/options/types.ts';
import { toSecretName } from '../../model/secret.ts';
import {
  type FilePermissions,
  type InstanceFile,
  type InstanceTemplate,
  isReachable,
  type Port,
  type RunConfig,
} from '../../model/service.ts';
import type { ServiceReference } from '../../model/services/addresses.ts';
import { toVolumeReference } from '../../model/volume.ts';
import { fillReferences } from '../../model/workflow-parameters.ts';
import { didYouMean } from '../../protocol/did-you-mean.ts';
import { type FieldPath, fieldError } from '../../protocol/errors.ts';
import type { ServiceDefinition } from '../../protocol/schemas/services.ts';

const MAX_FILES_BYTES = 128 << 10;
/** A fourth digit is not allowed, because setuid would give others the rights of the owner. */
const MODE = /^(0o?)?[0-7]{3}$/;
const OWNER = /^\w[\w.-]*(:\w[\w.-]*)?$/;
/** The largest id that fits in the header of the archive that carries the files to the engine. */
const MAX_OWNER_ID = 0o7777777;
/** A path that has no control characters, and no segment that is `.` or `..`. */
const TARGET = /^\/?(?:(?!\.\.?(?:\/|$))[^/\p{Cc}]{1,255}(?:\/(?!$)|$))+$/u;

/** Whether a path is relative, and cannot lead out of its directory. */
export const isInnerPath = (path: string): boolean => TARGET.test(path) && !path.startsWith('/');

/**
 * Divides a definition's variables into plain texts and secrets. The returned `secrets` lists every
 * secret that a node needs, including those for files. `config.secretEnv` maps variables to their
 * secrets.
 */
export function parseRunConfig(definition: ServiceDefinition) {
  const files = parseFiles(definition);
  const env = new Map<string, string>();
  const secretEnv = new Map(definition.secrets?.map((name) => [name, name]));
  for (const [name, value] of Object.entries(definition.env ?? {})) {
    if (secretEnv.has(name))
      throw fieldError(['env', name], 'secrets has this name too: remove one of them');
    else if (typeof value === 'string') env.set(name, value);
    else secretEnv.set(name, value.secret);
  }

  const secrets = [...secretEnv.values(), ...files.flatMap(({ secret }) => secret ?? [])];
  // `secretEnv` is not stored if each secret simply becomes the variable with its own name.
  const lacksOwnVariable = secrets.some((name) => secretEnv.get(name) !== name);
  const hasExtraVariables = secretEnv.size > new Set(secrets).size;
  const needsSecretEnv = lacksOwnVariable || hasExtraVariables;
  const config: RunConfig = {
    ...(needsSecretEnv && { secretEnv: sortedKeys(Object.fromEntries(secretEnv)) }),
    ...(files.length > 0 && { files }),
  };
  return { env: Object.fromEntries(env), secrets: [...new Set(secrets)], config };
}

/** The inverse of `parseRunConfig`: turns a stored template back into fields of a definition. */
export function toConfigFields({ task, secretEnv, files: stored }: InstanceTemplate): object {
  const files = stored?.map((file) =>
    file.secret ? { ...file, secret: toSecretName(file.secret) } : file,
  );
  if (secretEnv === undefined) return { files };

  const pairs = Object.entries(secretEnv).map(
    ([name, entry]) => [name, toSecretName(entry)] as const,
  );
  const secrets = pairs.flatMap(([name, secret]) => (name === secret ? name : []));
  const renamed = pairs.flatMap(([name, secret]) => (name === secret ? [] : [[name, { secret }]]));
  const env = { ...(task.run as { env?: object }).env, ...Object.fromEntries(renamed) };
  return { files, env, secrets: secrets.length > 0 ? secrets : null };
}

function parseFiles(definition: ServiceDefinition): InstanceFile[] {
  const { files = [], image } = definition;
  let bytes = 0;
  const parsed = files.map((file, index): InstanceFile => {
    const { target, content, secret } = file;
    const path = ['files', index];

    const targetProblem = checkTarget(definition, target, files.slice(0, index));
    if (targetProblem !== null) throw fieldError([...path, 'target'], targetProblem);

    const hasOneSource = (content === undefined) !== (secret === undefined);
    if (!hasOneSource)
      throw fieldError(path, 'give one of content and secret or, in a file, source');

    bytes += Buffer.byteLength(content ?? '');
    if (bytes > MAX_FILES_BYTES)
      throw fieldError(
        path,
        `the files of a service may have ${MAX_FILES_BYTES} bytes in all: use an image or a mount`,
      );

    const source = content === undefined ? { secret: secret as string } : { content };
    return { target, ...source, ...parsePermissions(file, image !== undefined, path) };
  });

  return parsed.sort((a, b) => (a.target < b.target ? -1 : 1));
}

/** Returns the reason why a file cannot be put at `target`, or null. */
function checkTarget(
  definition: ServiceDefinition,
  target: string,
  earlierFiles: readonly { readonly target: string }[],
): string | null {
  const { image, mounts = [], volumes = [] } = definition;
  const isContainer = image !== undefined;
  if (!TARGET.test(target) || (isContainer && !target.startsWith('/')))
    return 'expected the path of a file, without . and .., such as /etc/shop.toml';

  const mountedVolumes = isContainer ? volumes : [];
  // A file may lie inside a volume. It must not overlap anything else.
  const enclosing = mountedVolumes.filter(
    ({ target: path }) => path && isWithin(target, path) && !isWithin(path, target),
  );
  // Inside a read-only volume, the engine would be unable to create the file's mount point.
  if (enclosing.some(({ readOnly }) => readOnly))
    return 'it lies in a read-only volume: choose another path';

  const otherVolumes = mountedVolumes.filter((volume) => !enclosing.includes(volume));
  const takenPaths = [...earlierFiles, ...mounts, ...otherVolumes]
    .flatMap((item) => item.target ?? [])
    .concat(listTmpfsTargets(definition));
  const overlap = takenPaths.find((path) => isWithin(target, path) || isWithin(path, target));
  return overlap === undefined ? null : `it overlaps ${overlap}: choose another path`;
}

function parsePermissions(
  { mode, owner }: FilePermissions,
  isContainer: boolean,
  path: FieldPath,
): FilePermissions {
  if (mode !== undefined && !MODE.test(mode))
    throw fieldError([...path, 'mode'], 'expected three octal digits, such as 0600 or 0755');
  if (owner !== undefined && !isContainer)
    throw fieldError(
      [...path, 'owner'],
      "a program's files always belong to the user that runs it: remove the owner",
    );
  if (owner !== undefined && (!OWNER.test(owner) || owner.split(':').some(isIdTooLarge)))
    throw fieldError(
      [...path, 'owner'],
      `expected USER or USER:GROUP, such as postgres or 999:999, with numbers up to ${MAX_OWNER_ID}`,
    );

  return { ...(mode && { mode: `0${mode.slice(-3)}` }), ...(owner && { owner }) };
}

const isIdTooLarge = (name: string): boolean => /^\d+$/.test(name) && Number(name) > MAX_OWNER_ID;

/** The variables that refer to no port of the instance. */
export function omitPortVariables(env: ServiceDefinition['env'] = {}) {
  const kept = new Map(Object.entries(env));
  forEachReference({ env }, (name, [, variable]) => {
    if (name.startsWith('ports.')) kept.delete(variable as string);
  });
  return Object.fromEntries(kept);
}

/** Calls `visit` for each reference, such as `${ports.http}`, in the fields that allow them. */
export function forEachReference(
  { command, entrypoint, env, files, healthCheck, beforeRollout }: ServiceDefinition,
  visit: (name: string, path: FieldPath) => undefined,
): void {
  const walk = (value: unknown, path: FieldPath): void => {
    if (typeof value === 'string') {
      // `fillReferences` serves only to find the references here.
      fillReferences(value, (name) => visit(name, path));
      return;
    }
    const entries = Array.isArray(value) ? value.entries() : Object.entries(value ?? {});
    for (const [key, item] of entries) walk(item, [...path, key]);
  };
  walk({ command, entrypoint, env, files, healthCheck: { command: healthCheck?.command } }, []);
  walk(beforeRollout, ['beforeRollout']);
}

/** A service as it will be after the request. */
export type FoundService = ServiceDefinition & {
  readonly id: string;
  readonly queue: string;
  readonly application: string | undefined;
};

/**
 * Finds the service that the service `from` refers to as `name`, unless the caller cannot see it.
 * Without `from`, the name is resolved as in the file that is being applied.
 */
export type ServiceFinder = (name: string, from?: FoundService) => FoundService | undefined;

/** Resolves a reference such as `services.db.sql`, which may end in `.host` or `.port`. */
function toReference(name: string, path: FieldPath, find: ServiceFinder): ServiceReference {
  const [, service = '', portName, part] =
    /^services\.(.+?)\.([^.]+)(?:\.(host|port))?$/.exec(name) ?? [];
  if (portName === undefined)
    throw fieldError(path, `\${${name}} names no port: write \${services.SERVICE.PORT}`);

  const other = find(service);
  if (other === undefined)
    throw fieldError(path, `there is no service ${service}: add it to the file, or apply it first`);

  const { id, queue, ports = [], replicas = 1, mode } = other;
  const namedPorts = ports
    .filter((port) => typeof port !== 'string')
    .filter((port) => port.name === portName);
  const isStatic = namedPorts.some((port) => port.static);
  const hasManyInstances = replicas > 1 || mode === 'global';
  if (!isStatic || hasManyInstances)
    throw fieldError(
      path,
      `for \${${name}}, service ${service} needs one replica and a static port named ${portName}: reach others by host name, or through a proxy`,
    );
  if (namedPorts.some((port) => !isReachable(port)))
    throw fieldError(
      path,
      `port ${portName} of service ${service} is open only on loopback: write 127.0.0.1 and its number, or give it bind: advertised`,
    );

  return {
    name,
    service: id,
    queue,
    port: portName,
    ...(part && { part: part as 'host' | 'port' }),
  };
}

/** Returns the references to services. Throws for a reference that leads nowhere. */
export function parseReferences(
  definition: ServiceDefinition,
  ports: readonly Port[],
  find: ServiceFinder,
  application: string | undefined,
): ServiceReference[] {
  const addresses = new Map<string, ServiceReference>();
  const known = [
    'files.dir',
    ...ports.map(({ name }) => `ports.${name}`),
    ...(definition.volumes ?? []).map(({ name }) => toVolumeReference(application, name)),
  ];

  forEachReference(definition, (name, path) => {
    if (path[0] === 'beforeRollout' && name.startsWith('ports.'))
      throw fieldError(path, 'beforeRollout has no ports: remove the reference');
    if (name.startsWith('services.') && !addresses.has(name))
      addresses.set(name, toReference(name, path, find));
    if (known.includes(name) || addresses.has(name)) return;

    const advice = didYouMean(name, known) || `: write $\${${name}} to keep the text`;
    throw fieldError(path, `there is no \${${name}}${advice}`);
  });
  return [...addresses.values()].sort((a, b) => (a.name < b.name ? -1 : 1));
}
