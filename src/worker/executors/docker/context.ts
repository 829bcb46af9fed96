import type { Mount } from '../../../model/task.ts';
import type { Clock } from '../../../shared/clock.ts';
import type { Logger } from '../../../shared/logger.ts';
import type {
  PortBinding,
  ResolvedFile,
  RestoredFile,
  UserIds,
} from '../../resources/attempt-resources.ts';
import type { Watchdog } from '../watchdog.ts';
import type { DockerClient } from './client.ts';
import type { ExitWatch } from './exits/process-exit.ts';
import type { StopMark } from './exits/stop-marks.ts';
import type { PulledImages } from './images/cleanup.ts';
import type { DetourFolders } from './mounts/detour-folders.ts';
import type { NetworkMembership } from './networks/networks.ts';
import type { ContainerPolicy } from './policy.ts';

/** What an attempt needs from its executor. */
export interface AttemptContext {
  readonly docker: DockerClient;
  readonly images: PulledImages;
  readonly detourFolders: DetourFolders;
  readonly policy: ContainerPolicy;
  readonly clock: Clock;
  readonly logger: Logger;
  /** The labels by which the worker finds its containers after a restart. */
  readonly labels: { readonly [label: string]: string };
  /** Deterministic, so that the engine rejects a second container for the same attempt. */
  readonly containerName: string;
  /** Set if the attempt's container was told to stop before this worker process adopted it. */
  readonly stopMark: StopMark | null;
  /** Whether the container keeps running when the worker exits, for the next worker process. */
  readonly isAdoptable: boolean;
  /**
   * Whether the instance was restarted in place. If so, the log of this container holds only a part
   * of the instance's output.
   */
  readonly isRestart: boolean;
  nodeId(): string;
  /** Environment variables that the task can override. */
  readonly defaults: { readonly [name: string]: string };
  /** The limits of each container. `maxMemoryMiB` applies if its task requests no memory. */
  readonly limits: { readonly maxMemoryMiB: number; readonly maxProcesses: number };
  /** Environment variables for the attempt's devices and secrets. */
  readonly variables: { readonly [name: string]: string };
  readonly ports: readonly PortBinding[];
  /** null unless the container joins the network of an application. */
  readonly network: NetworkMembership | null;
  readonly files: readonly ResolvedFile[];
  /** Fills in the references of a service, such as `${ports.http}`. */
  fill(text: string): string;
  /** The attempt's volumes. The policy for mounts does not apply to volumes. */
  readonly volumes: readonly Mount[];
  /** If this is set, the attempt only writes these files of a backup, and starts no program. */
  readonly restoredFiles?: readonly RestoredFile[] | undefined;
  /**
   * The user that runs this node's programs. It is null if the attempt has no volumes, or if
   * programs run as the worker's own user.
   */
  readonly execUser: UserIds | null;
  /** Kills the container when its lease ends. This is null unless the attempt is exclusive. */
  readonly watchdog: Watchdog | null;
  /** Notices the exit of a container while the engine does not respond. */
  readonly exits: ExitWatch;
  /** Resolves when the engine responds again. */
  waitForEngine(): Promise<void>;
  /** Whether the engine has failed to answer the executor's latest question. */
  isEngineSilent(): boolean;
  /** Makes the executor find out soon whether the engine responds. */
  probeEngine(): void;
}
