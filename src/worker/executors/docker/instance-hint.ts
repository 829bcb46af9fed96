import { existsSync, rmSync, writeFileSync } from 'node:fs';

/**
 * An empty file which says that the engine may have instances that the next worker process can
 * adopt. The file only decides whether that process waits for an engine that is down. The containers
 * remain the record of what runs, so a wrong or missing file costs no more than a wait or a restart.
 */
export class InstanceHint {
  readonly #file: string | undefined;
  #isSet: boolean;

  /** `file` is undefined for a worker that stores nothing. */
  constructor(file: string | undefined) {
    this.#file = file;
    this.#isSet = file !== undefined && existsSync(file);
  }

  get isSet(): boolean {
    return this.#isSet;
  }

  /** Never throws. */
  set(isSet: boolean): void {
    if (this.#file === undefined || isSet === this.#isSet) return;
    try {
      if (isSet) writeFileSync(this.#file, '');
      else rmSync(this.#file, { force: true });
      this.#isSet = isSet;
    } catch {
      // A full disk must not keep an instance from starting.
    }
  }
}
