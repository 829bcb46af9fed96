import type { Clock } from '../shared/clock.ts';
import type { Logger } from '../shared/logger.ts';
import type { Random } from '../shared/random.ts';
import type { WorkerOptions } from './options.ts';
import type { Devices } from './resources/devices.ts';

/** What the parts of a worker (wiring.ts) share. */
export interface WorkerContext {
  readonly options: Omit<WorkerOptions, 'managers'> & {
    readonly nodeId: string;
    readonly managers: readonly string[];
  };
  /** Read it at each use, because it changes if another worker turns out to serve the node. */
  readonly nodeId: string;
  readonly devices: Devices;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
  /** Tells the leader that something in the node's spec has changed. */
  readonly reregister: () => void;
}
