import type { MonotonicTime } from '../../model/time.js';
import { toGpuVariables } from './gpus.js';

/** The executor must see to it that nothing of the attempt runs after `expiresAt`. */
export interface AttemptLease {
  readonly expiresAt: MonotonicTime;
  /** Set by the executor. Called when `expiresAt` has moved. */
  onRenewed: () => void;
}

/** A port of an instance. It listens on `port`, and others reach it at `host` and `hostPort`. */
export interface PortBinding {
  readonly name: string;
  readonly port: number;
  readonly host: string;
  readonly hostPort: number;
}

/** The devices and secrets that an attempt has while it runs. */
export interface AttemptResources {
  /** The ids of its devices, by kind. No other attempt uses them. */
  readonly devices: { readonly [kind: string]: readonly string[] };
  /** The values by name. Only the attempt gets them. */
  readonly secrets: { readonly [name: string]: string };
  /** Only for an exclusive attempt. */
  readonly lease?: AttemptLease;
  /** Only for an instance of a service. */
  readonly ports?: readonly PortBinding[];
  /** Set if this program is the health check of an attempt, and runs beside it. */
  readonly isCheck?: true;
}

export const NO_ATTEMPT_RESOURCES: AttemptResources = { devices: {}, secrets: {} };

/** `QUORATE_DEVICE_GPU` */
export const deviceVariable = (kind: string): string => `QUORATE_DEVICE_${toUpperName(kind)}`;
const toUpperName = (name: string): string => name.toUpperCase().replaceAll('-', '_');

/** Secrets under their names, devices as `QUORATE_DEVICE_GPU=0,1`, and GPUs also for CUDA. */
export function toEnvironment(
  { devices, secrets, ports = [] }: AttemptResources,
  inherited: NodeJS.ProcessEnv = {},
): Record<string, string> {
  const variables: Record<string, string> = { ...secrets };
  for (const [kind, ids] of Object.entries(devices))
    variables[deviceVariable(kind)] = ids.join(',');
  for (const { name, port } of ports) variables[`QUORATE_PORT_${toUpperName(name)}`] = String(port);
  if (devices['gpu'] !== undefined)
    Object.assign(variables, toGpuVariables(devices['gpu'], inherited));
  return variables;
}
