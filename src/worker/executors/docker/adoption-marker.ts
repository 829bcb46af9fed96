import { rmSync, writeFileSync } from 'node:fs';
import { tryReadFile } from '../../../shared/try-read.ts';

/**
 * A file which says that the engine may have instances that the next worker process can
 * adopt. The file only decides whether that process waits for an engine that is down. The
 * containers remain the record of what runs, so a wrong or missing file costs no more than a wait
 * or a restart.
 *
 * No container survives a reboot, so the file holds the id of the boot in which it was written.
 */
export class InstanceHint {
  readonly #file: string | undefined;
  readonly #bootId: string | undefined;
  #isSet = false;

  /** The hint is never set for a worker that stores nothing, or that cannot recognize a reboot. */
  constructor(file?: string, bootId?: string) {
    this.#file = file;
    this.#bootId = bootId;
    // Without a readable file, the worker does not wait.
    this.#isSet = file !== undefined && tryReadFile(file) === bootId;
  }

  get isSet(): boolean {
    return this.#isSet;
  }

  /** Never throws. */
  set(isSet: boolean): void {
    if (this.#file === undefined || this.#bootId === undefined || isSet === this.#isSet) return;
    try {
      if (isSet) writeFileSync(this.#file, this.#bootId);
      else rmSync(this.#file, { force: true });
      this.#isSet = isSet;
    } catch {
      // A full disk must not keep an instance from starting.
    }
  }
}
