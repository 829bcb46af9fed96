import type { MonotonicTime } from '../../model/time.js';
import { toGpuVariables } from './gpus.js';

/** The executor must see to it that nothing of the attempt runs after `expiresAt`. */
export interface AttemptLease {
  readonly expiresAt: MonotonicTime;
  /** Set by the executor. Called when `expiresAt` has moved. */
  onRenewed: () => void;
}

/** The devices and secrets that an attempt has while it runs. */
export interface AttemptResources {
  /** The ids of its devices, by kind. No other attempt uses them. */
  readonly devices: { readonly [kind: string]: readonly string[] };
  /** The values by name. Only the attempt gets them. */
  readonly secrets: { readonly [name: string]: string };
  /** Only for an exclusive attempt. */
  readonly lease?: AttemptLease;
}

export const NO_ATTEMPT_RESOURCES: AttemptResources = { devices: {}, secrets: {} };

/** `QUORATE_DEVICE_GPU` */
export const deviceVariable = (kind: string): string =>
  `QUORATE_DEVICE_${kind.toUpperCase().replaceAll('-', '_')}`;

/** Secrets under their names, devices as `QUORATE_DEVICE_GPU=0,1`, and GPUs also for CUDA. */
export function toEnvironment(
  { devices, secrets }: AttemptResources,
  inherited: NodeJS.ProcessEnv = {},
): Record<string, string> {
  const variables: Record<string, string> = { ...secrets };
  for (const [kind, ids] of Object.entries(devices))
    variables[deviceVariable(kind)] = ids.join(',');
  if (devices['gpu'] !== undefined)
    Object.assign(variables, toGpuVariables(devices['gpu'], inherited));
  return variables;
}
