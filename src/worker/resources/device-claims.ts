import { createServer, type Server } from 'node:net';
import type { Clock, Timer } from '../../shared/clock.ts';
import type { Logger } from '../../shared/logger.ts';
import { deviceVariable } from './attempt-resources.ts';
import type { DeviceIds, Devices } from './devices.ts';
import { findOrphanedVariables } from './processes.ts';

const RETRY_MS = 500;

interface DeviceClaimsOptions {
  readonly devices: Devices;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly reregister: () => void;
}

/**
 * Makes sure that each device belongs to only one worker, although all workers on a machine find
 * the same GPUs. A worker claims a device by listening on a socket that is named after the device.
 * The kernel frees that name when the process ends (see the abstract names of Linux in unix(7)).
 *
 * A device can also be busy because the programs of a killed worker use it for a few more seconds.
 * So a worker offers only the devices that it has claimed, and keeps trying to claim the others.
 */
export class DeviceClaims {
  readonly #options: DeviceClaimsOptions;
  readonly #sockets: Server[] = [];
  #timer: Timer | null = null;
  #closed = false;

  constructor(options: DeviceClaimsOptions) {
    this.#options = options;
  }

  /** Resolves after the first attempt to claim the devices. */
  async begin(): Promise<void> {
    const requested = this.#options.devices.allocatable;
    if (isEmpty(requested)) return;

    // A stuck device is not offered. Each device stays stuck until this worker has claimed it.
    this.#options.devices.mark(requested, 'stuck');
    const unclaimed = await this.#claim(requested);
    if (isEmpty(unclaimed)) return;

    this.#options.logger.log(
      'info',
      'some devices are in use by another worker on this machine, or by programs of a killed one: they are offered as soon as they are free',
      unclaimed,
    );
    this.#retry(unclaimed);
  }

  close(): void {
    this.#closed = true;
    this.#timer?.cancel();
    for (const socket of this.#sockets) socket.close();
  }

  #retry(unclaimed: DeviceIds): void {
    if (this.#closed || isEmpty(unclaimed)) return;
    this.#timer = this.#options.clock.after(RETRY_MS, async () => {
      const remaining = await this.#claim(unclaimed);
      if (JSON.stringify(remaining) !== JSON.stringify(unclaimed)) this.#options.reregister();
      this.#retry(remaining);
    });
  }

  /** Returns the devices that could not be claimed. */
  async #claim(requested: DeviceIds): Promise<DeviceIds> {
    const orphanVariables = findOrphanedVariables();
    const remaining: Record<string, string[]> = {};
    for (const [kind, ids] of Object.entries(requested)) {
      const variable = `${deviceVariable(kind)}=`;
      const usedByOrphans = new Set(
        orphanVariables
          .filter((item) => item.startsWith(variable))
          .flatMap((item) => item.slice(variable.length).split(',')),
      );

      for (const id of ids) {
        const isClaimed = !usedByOrphans.has(id) && (await this.#lock(`quorate ${kind} ${id}`));
        if (isClaimed) this.#options.devices.mark({ [kind]: [id] }, 'free');
        else remaining[kind] = [...(remaining[kind] ?? []), id];
      }
    }
    return remaining;
  }

  /**
   * Resolves to false only if another socket has the name. Where locking is impossible, because of
   * another error or another system than Linux, the device counts as claimed.
   */
  #lock(name: string): Promise<boolean> {
    if (process.platform !== 'linux') return Promise.resolve(true);
    return new Promise((resolve) => {
      const socket = createServer((connection) => connection.destroy());
      socket.once('error', (error: NodeJS.ErrnoException) => resolve(error.code !== 'EADDRINUSE'));
      // Pad the name to 107 characters, because only some releases of Node.js do. A longer name
      // keeps its end, where device ids differ most.
      socket.listen({ path: `\0${name.slice(-107).padEnd(107, '\0')}` }, () => {
        socket.unref();
        this.#sockets.push(socket);
        if (this.#closed) socket.close();
        resolve(true);
      });
    });
  }
}

const isEmpty = (devices: DeviceIds): boolean =>
  Object.values(devices).every((ids) => ids.length === 0);
