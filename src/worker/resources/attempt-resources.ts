import { isSecretId } from '../../model/secret.ts';
import type { FilePermissions, RunConfig } from '../../model/service.ts';
import { toVolumeVariable, type VolumeUse } from '../../model/volume.ts';
import type { SharedLease } from '../shared/lease.ts';
import { toGpuVariables } from './gpus.ts';

/** A port of an instance. It listens on `port`, and others reach it at `hostPort`. */
export interface PortBinding {
  readonly name: string;
  readonly port: number;
  readonly hostPort: number;
  /** Absent for TCP. */
  readonly protocol?: 'udp' | undefined;
  /**
   * The IP address at which a container engine publishes the port, or null if it is unpublished.
   */
  readonly bindAddress: string | null;
}

/** What an instance of a service has beyond any other attempt. */
export interface InstanceResources {
  readonly service: string;
  readonly stopTimeout: number;
  /** The address at which others reach the instance. */
  readonly address: string;
  readonly ports: readonly PortBinding[];
  /** Set if the instance has been restarted in place. */
  readonly isRestart?: true;
}

/** The devices and secrets that an attempt has while it runs. */
export interface AttemptResources {
  /** The ids of its devices, by kind. No other attempt uses them. */
  readonly devices: { readonly [kind: string]: readonly string[] };
  /**
   * The values of the attempt's secrets, by name. For a program or container, the secrets of its
   * application are listed by their ids. Only the attempt may see these values.
   */
  readonly secrets: { readonly [name: string]: string };
  /** For a handler: the texts that hide the secrets of the service in which its worker runs. */
  readonly serviceMask?: { readonly maskedTexts: readonly string[] };
  /**
   * The contents of the attempt's secret files, by target. For an adopted attempt, these are the
   * files that an earlier process of the worker gave to it.
   */
  readonly files?: ReadonlyMap<string, string>;
  /**
   * `path` is the volume's directory on this machine, and `localName` is the name that the volume
   * has within its application.
   */
  readonly volumes?: readonly (VolumeUse & { readonly path: string; readonly localName: string })[];
  /** With `volumes`: the user of the node's programs, or null for the worker's own. */
  readonly execUser?: UserIds | null;
  /**
   * Set for an exclusive attempt. The executor must ensure that nothing runs after the lease ends.
   */
  readonly lease?: SharedLease;
  /** Only for an instance of a service. */
  readonly instance?: InstanceResources;
  /** Set if this program is the health check of an attempt, and runs beside it. */
  readonly isCheck?: true;
  /**
   * If this is set, a container is never started. Its volumes are only prepared, and get these
   * files.
   */
  readonly restoredFiles?: readonly RestoredFile[];
  /** Only for a program that is the temporary instance of a restore. Its commands run there too. */
  readonly sandbox?: Sandbox;
}

/** Linux namespaces in which several programs can run (backups/sandbox.ts). */
export interface Sandbox {
  /** Whether each program must also be kept from seeing the machine's processes. */
  readonly hidesProcesses: boolean;
  /**
   * Returns a command that runs its further arguments in the sandbox, where they can write to the
   * directory `scratch`. Throws if the sandbox has ended.
   */
  enter(scratch: string): readonly string[];
}

/** A dump that a restore puts into a new volume. */
export interface RestoredFile {
  /** The volume's directory on this machine. */
  readonly directory: string;
  /** The path of the file within `directory`. */
  readonly path: string;
  readonly bytes: number;
  read(): AsyncIterable<Uint8Array>;
}

export const NO_ATTEMPT_RESOURCES: AttemptResources = { devices: {}, secrets: {} };

/** The variable that lists an attempt's devices of one kind, such as `QUORATE_DEVICE_GPU`. */
export const deviceVariable = (kind: string): string => `QUORATE_DEVICE_${toUpperName(kind)}`;
const toUpperName = (name: string): string => name.toUpperCase().replaceAll('-', '_');

/**
 * Lists the path of each volume twice: under the volume's full name, and then under the name that
 * it has within its application.
 */
export const listVolumePaths = (volumes: NonNullable<AttemptResources['volumes']>) => [
  ...volumes.map(({ name, path }) => [name, path] as const),
  ...volumes.map(({ localName, path }) => [localName, path] as const),
];

/**
 * Lists the variables whose whole value is a secret, each with that secret's name or id. If the
 * task chooses its variables with `secretEnv`, no secret appears under its own name.
 */
export function listSecretVariables(
  namesAndIds: readonly string[],
  { secretEnv }: RunConfig = {},
): [variable: string, secret: string][] {
  if (secretEnv !== undefined) return Object.entries(secretEnv);
  return namesAndIds.filter((entry) => !isSecretId(entry)).map((name) => [name, name]);
}

/**
 * Returns the environment variables that tell an attempt about its resources. Secrets appear under
 * their names, and devices as in `QUORATE_DEVICE_GPU=0,1`. GPUs are also selected for CUDA.
 */
export function toEnvironment(
  { devices, secrets, instance, volumes = [] }: AttemptResources,
  inherited: NodeJS.ProcessEnv = {},
  config: RunConfig = {},
): Record<string, string> {
  const variables: Record<string, string> = {};
  for (const [variable, secret] of listSecretVariables(Object.keys(secrets), config))
    variables[variable] = secrets[secret] as string;

  for (const [kind, ids] of Object.entries(devices))
    variables[deviceVariable(kind)] = ids.join(',');
  for (const [name, path] of listVolumePaths(volumes)) variables[toVolumeVariable(name)] = path;

  if (instance !== undefined) {
    variables['QUORATE_SERVICE'] = instance.service;
    variables['QUORATE_STOP_TIMEOUT_MS'] = String(instance.stopTimeout);
    for (const { name, port } of instance.ports)
      variables[`QUORATE_PORT_${toUpperName(name)}`] = String(port);
  }

  if (devices['gpu'] !== undefined)
    Object.assign(variables, toGpuVariables(devices['gpu'], inherited));
  return variables;
}

/**
 * The variable that names the directory with an attempt's files. In a container its value is empty,
 * because each file is placed at its own target path.
 */
export const FILES_VARIABLE = 'QUORATE_FILES_DIR';

/** A file for an attempt, with all references in its content filled in. */
export interface ResolvedFile extends FilePermissions {
  readonly target: string;
  readonly content: string;
}

export interface UserIds {
  readonly uid: number;
  readonly groups: readonly number[];
}
