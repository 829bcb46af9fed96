import type { Configuration } from '../../../raft/entry.ts';
import type { Message } from '../../../raft/message.ts';
import type { ApiHandlers } from '../../../src/manager/api/api.ts';
import type { Replica } from '../../../src/manager/replica/replica.ts';
import type { ManagerConfig } from '../../../src/manager/shared/config.ts';
import type { DiskSpace } from '../../../src/manager/shared/disk-space.ts';
import type { Versions } from '../../../src/model/versions.ts';
import type { Storage } from '../../../storage/storage.ts';
import type { SimDisk } from '../../support/simulated/disk.ts';
import type { Process } from '../../support/simulated/scheduler.ts';
import type { Server } from './calls.ts';
import type { SideFiles } from './identity-files.ts';
import type { TransportTable } from './transport.ts';
import type { World } from './world.ts';
import type { DiskRecord } from './write-recorder.ts';

/** One disk of one manager, and the process that runs on it. */
export interface SimManager {
  readonly endpoint: string;
  /** The versions supported by the build that starts next, and by the running build. */
  build: Versions;
  running: Versions;
  /** The server id is meaningless until the disk has joined the cluster. */
  config: ManagerConfig;
  readonly server: Server;
  readonly beside: SideFiles;
  readonly disk: SimDisk;
  readonly record: DiskRecord;
  /** The configuration for its first start, or null if the disk has not joined the cluster yet. */
  bootstrap: Configuration | null;
  /**
   * stale: an old disk that no peer may admit. out: removed or rejected, and no longer restarted.
   * gone: replaced by another disk.
   */
  fate: 'fine' | 'stale' | 'out' | 'gone';
  boot: number;
  /** How often it has exited because its peers rejected it. */
  rejections: number;
  process: Process | null;
  replica: Replica | null;
  /** A stop was requested but has not completed. */
  stopping: boolean;
  /** The space on its disk, or null if unknown. */
  room: DiskSpace | null;
  /** Writes are slow until this time. */
  stalledUntilMs: number;
  /** Added to every write. */
  syncMs: number;
  /** The transports that this manager can connect to. */
  reaches: TransportTable;
  events: number;
}

/** Hooks for planting bugs. A checker must detect each one (see planted.test.ts). */
export interface Planted {
  /** Wraps the disk, below its tap. */
  readonly storage?: (inner: Storage, box: SimManager, world: World) => Storage;
  /** Accept the contents of a lying disk, so that the other checkers see the consequences. */
  readonly lenientDisk?: boolean;
  /** Alters a message between managers in transit, after the checks on its sender. */
  readonly message?: (message: Message) => Message;
  /** Wraps the API handlers. */
  readonly handlers?: (inner: ApiHandlers, box: SimManager) => ApiHandlers;
  /** Alters a manager's response in transit. */
  readonly answer?: (route: string, response: unknown) => unknown;
  /** The handlers of workers run every attempt a second time. */
  readonly runTwice?: boolean;
}
