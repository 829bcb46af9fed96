import * as fs from 'node:fs';
import { join } from 'node:path';

const KINDS = ['backup', 'backup-failed', 'restore', 'restore-failed'] as const;
export type PrivateLogKind = (typeof KINDS)[number];

/**
 * What programs have printed while a volume was backed up or restored. A database quotes rows in its
 * errors, so this output must stay on the machine that has the data. Each volume has one file of
 * each kind, which means that a successful retry does not replace the log of a failure.
 */
export class PrivateLogs {
  readonly #path: string;

  constructor(volumesPath: string) {
    this.#path = join(volumesPath, '.logs');
  }

  /** Returns the path of the file, which only the worker's user can read. Throws the system's errors. */
  write(volume: string, kind: PrivateLogKind, text: string): string {
    const path = this.#getPath(volume, kind);
    fs.mkdirSync(this.#path, { recursive: true, mode: 0o700 });
    fs.writeFileSync(path, text, { mode: 0o600 });
    return path;
  }

  remove(volume: string): void {
    for (const kind of KINDS) fs.rmSync(this.#getPath(volume, kind), { force: true });
  }

  #getPath(volume: string, kind: PrivateLogKind): string {
    return join(this.#path, `${volume}.${kind}.log`);
  }
}
