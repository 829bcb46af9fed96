import { isSecretId } from '../../model/secret.js';
import type { FilePermissions, RunConfig } from '../../model/service.js';
import { toVolumeVariable, type VolumeUse } from '../../model/volume.js';
import type { SharedLease } from '../shared/lease.js';
import { toGpuVariables } from './gpus.js';

/** A port of an instance. It listens on `port`, and others reach it at `hostPort`. */
export interface PortBinding {
  readonly name: string;
  readonly port: number;
  readonly hostPort: number;
  /** Absent for TCP. */
  readonly protocol?: 'udp' | undefined;
  /** The IP address at which a container engine publishes it, or null if none does. */
  readonly bindAddress: string | null;
}

/** What an instance of a service has beyond any other attempt. */
export interface InstanceResources {
  readonly service: string;
  readonly stopTimeout: number;
  /** Where others reach it. */
  readonly address: string;
  readonly ports: readonly PortBinding[];
  /** It has been restarted in place. */
  readonly isRestart?: true;
}

/** The devices and secrets that an attempt has while it runs. */
export interface AttemptResources {
  /** The ids of its devices, by kind. No other attempt uses them. */
  readonly devices: { readonly [kind: string]: readonly string[] };
  /** The values by name or, for a program or container, by the id of an application's secret. Only the attempt gets them. */
  readonly secrets: { readonly [name: string]: string };
  /** The contents of the files that an earlier process has given it, or else of its secret files, by target. */
  readonly files?: ReadonlyMap<string, string>;
  /** `path` is the directory on this machine, and `localName` its name in its application. */
  readonly volumes?: readonly (VolumeUse & { readonly path: string; readonly localName: string })[];
  /** With `volumes`: the user of the node's programs, or null for the worker's own. */
  readonly execUser?: UserIds | null;
  /** Only for an exclusive attempt. The executor must see to it that nothing runs after its end. */
  readonly lease?: SharedLease;
  /** Only for an instance of a service. */
  readonly instance?: InstanceResources;
  /** Set if this program is the health check of an attempt, and runs beside it. */
  readonly isCheck?: true;
  /** If this is set, a container is never started. Its volumes are only prepared, and get these files. */
  readonly restoredFiles?: readonly RestoredFile[];
  /** Only for a program that is the temporary instance of a restore. Its commands run there too. */
  readonly sandbox?: Sandbox;
}

/** Linux namespaces in which several programs can run (task/backups/sandbox.ts). */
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

/** `QUORATE_DEVICE_GPU` */
export const deviceVariable = (kind: string): string => `QUORATE_DEVICE_${toUpperName(kind)}`;
const toUpperName = (name: string): string => name.toUpperCase().replaceAll('-', '_');

/** The path of each volume under its id, and then under its name in its application. */
export const listVolumePaths = (volumes: NonNullable<AttemptResources['volumes']>) => [
  ...volumes.map(({ name, path }) => [name, path] as const),
  ...volumes.map(({ localName, path }) => [localName, path] as const),
];

/** Secrets under their names, devices as `QUORATE_DEVICE_GPU=0,1`, and GPUs also for CUDA. */
export function toEnvironment(
  { devices, secrets, instance, volumes = [] }: AttemptResources,
  inherited: NodeJS.ProcessEnv = {},
  { secretEnv }: RunConfig = {},
): Record<string, string> {
  const named = secretEnv ? [] : Object.entries(secrets).filter(([name]) => !isSecretId(name));
  const variables: Record<string, string> = Object.fromEntries(named);
  for (const [name, secret] of Object.entries(secretEnv ?? {}))
    variables[name] = secrets[secret] as string;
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

/** Where an attempt finds its files. It is empty in a container, which has them at their targets. */
export const FILES_VARIABLE = 'QUORATE_FILES_DIR';

export interface ResolvedFile extends FilePermissions {
  readonly target: string;
  readonly content: string;
}

export interface UserIds {
  readonly uid: number;
  readonly groups: readonly number[];
}
