import type { Clock } from '../shared/clock.js';
import type { Logger } from '../shared/logger.js';
import type { Random } from '../shared/random.js';
import type { WorkerOptions } from './options.js';
import type { Devices } from './resources/devices.js';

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
