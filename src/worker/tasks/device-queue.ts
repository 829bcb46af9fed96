import { NO_DEVICES } from '../../model/task.ts';
import type { Logger } from '../../shared/logger.ts';
import type { Devices } from '../resources/devices.ts';
import type { Attempt } from './attempt.ts';

interface DeviceQueueOptions {
  readonly devices: Devices;
  readonly logger: Logger;
  /** Called when the attempt has all its devices. */
  readonly launch: (attempt: Attempt) => void;
  /** Called if the node no longer offers enough devices for the attempt. */
  readonly refuse: (attempt: Attempt, error: string) => void;
  readonly onDevicesChanged: () => void;
}

/**
 * Gives devices, such as GPUs, to attempts. An attempt can arrive while an earlier attempt is still
 * stopping on the device. Attempts then wait in the order of their arrival, so that an attempt that
 * needs many devices cannot starve.
 */
export class DeviceQueue {
  readonly #options: DeviceQueueOptions;
  #waiting: Attempt[] = [];
  #isClosed = false;

  constructor(options: DeviceQueueOptions) {
    this.#options = options;
  }

  /** Launches the attempt as soon as it has its devices, which is usually at once. */
  add(attempt: Attempt): void {
    const { devices, launch } = this.#options;
    if (attempt.isAdopted) {
      devices.mark(attempt.resources.devices, 'taken');
      launch(attempt);
    } else if (attempt.assignment.devices === undefined) {
      launch(attempt);
    } else {
      this.#waiting.push(attempt);
      this.serve();
    }
  }

  /** The caller must call `serve` afterwards, because the attempt may have held others up. */
  delete(attempt: Attempt): void {
    this.#waiting = this.#waiting.filter((waiting) => waiting !== attempt);
  }

  /** Launches waiting attempts, up to the first whose devices are in use. */
  serve(): void {
    if (this.#isClosed) return;
    const { devices, launch, refuse } = this.#options;

    while (this.#waiting.length > 0) {
      const attempt = this.#waiting[0] as Attempt;
      const requested = attempt.assignment.devices ?? NO_DEVICES;
      const allocated = devices.allocate(requested);
      const mustWait = allocated === null && devices.canSatisfy(requested);
      if (mustWait) return;

      this.#waiting.shift();
      if (allocated === null) {
        refuse(
          attempt,
          'the devices that it needs are still used by an attempt that could not be ended',
        );
      } else {
        attempt.resources = { ...attempt.resources, devices: allocated };
        launch(attempt);
      }
    }
  }

  /**
   * Frees the devices of an attempt. If some of its code is left over, such as a handler that
   * ignores its signal or a process that hangs in a driver, the devices stay in use until that code
   * ends.
   */
  release({ assignment, resources: { devices } }: Attempt, leftover: Promise<void> | null): void {
    this.#options.devices.mark(devices, leftover === null ? 'free' : 'stuck');
    if (leftover === null) return;

    const fields = { taskId: assignment.taskId, epoch: assignment.epoch, devices };
    this.#options.logger.log(
      'warn',
      'a part of an attempt could not be ended: its devices are not offered until that part is gone',
      fields,
    );
    this.#options.onDevicesChanged();

    void leftover.then(() => {
      this.#options.logger.log('info', 'the devices of an attempt are free again', fields);
      this.#options.devices.mark(devices, 'free');
      this.#options.onDevicesChanged();
      this.serve();
    });
  }

  /** From now on, no waiting attempt is launched. */
  close(): void {
    this.#isClosed = true;
  }
}
