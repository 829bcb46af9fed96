import { readdir, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { isWindows } from '../../../system/platform.ts';
import { SECRET_NAME_PATTERN } from '../../model/ids.ts';
import { MAX_SECRET_BYTES } from '../../model/secret.ts';
import { shell } from '../../model/text/shell.ts';
import type { Clock, Timer } from '../../shared/clock.ts';
import type { Logger } from '../../shared/logger.ts';
import { NotTextError, readTextFile } from '../../shared/text-file.ts';
import type { AttemptResources } from './attempt-resources.ts';

/** How often the directory is read. */
const SCAN_MS = 2000;
/** The permission bits of other users: enter a directory, read a file. */
const OTHERS_ENTER = 0o001;
const OTHERS_READ = 0o004;

const NAME = new RegExp(SECRET_NAME_PATTERN);

/**
 * The secrets of this worker. Each is a file in one directory, and the file name is the name of the
 * secret. Names that begin with a dot are ignored, so a secret volume of Kubernetes works, with its
 * links into `..data`. A file is read for each attempt that needs it, so a new value counts from
 * the next attempt on.
 */
export class Secrets {
  /** Sorted. */
  names: readonly string[] = [];
  readonly #directory: string;
  readonly #clock: Clock;
  readonly #logger: Logger;
  #timer: Timer | null = null;
  #closed = false;

  private constructor(directory: string, clock: Clock, logger: Logger) {
    this.#directory = directory;
    this.#clock = clock;
    this.#logger = logger;
  }

  /** Calls `onChange` when the names change. Rejects if the directory cannot be read. */
  static async open(
    directory: string,
    options: { readonly clock: Clock; readonly logger: Logger; readonly onChange: () => void },
  ): Promise<Secrets> {
    const secrets = new Secrets(directory, options.clock, options.logger);
    await secrets.#scan();
    secrets.#watch(options.onChange);
    return secrets;
  }

  /** Throws if a secret cannot be read. The error has its name and the reason, never its value. */
  read(names: readonly string[]): AttemptResources['secrets'] {
    // Drop the newline that editors and `echo` add at the end of a file.
    return Object.fromEntries(
      names.map((name) => [name, this.readFile(name).replace(/\r?\n$/, '')]),
    );
  }

  close(): void {
    this.#closed = true;
    this.#timer?.cancel();
  }

  /** The text of a secret's file, with its last newline. Throws like `read`. */
  readFile(name: string): string {
    const fail = (reason: string): never => {
      throw new Error(`the secret ${name} cannot be read: ${reason}`);
    };
    // The name comes from a manager, and must not lead to another directory.
    if (!NAME.test(name)) fail('invalid secret name');

    try {
      return readTextFile(join(this.#directory, name), MAX_SECRET_BYTES);
    } catch (error) {
      if (error instanceof NotTextError)
        return fail('it is not text: store it as base64, or save a text as UTF-8');
      const { code, message } = error as NodeJS.ErrnoException;
      if (code === undefined) return fail(message);
      return fail(code === 'ENOENT' ? 'its file is gone' : `its file cannot be read (${code})`);
    }
  }

  async #scan(): Promise<void> {
    const found: string[] = [];
    let worldReadable = false;
    for (const name of await readdir(this.#directory)) {
      // stat fails for a file that is gone, and for a broken link.
      const file = NAME.test(name)
        ? await stat(join(this.#directory, name)).catch(() => null)
        : null;
      if (file?.isFile() !== true) continue;
      found.push(name);
      // On Windows, the mode says nothing about other users.
      if (!isWindows && (file.mode & OTHERS_READ) !== 0) worldReadable = true;
    }

    const names = found.sort();
    if (names.join() === this.names.join()) return;
    this.names = names;
    if (worldReadable && ((await stat(this.#directory)).mode & OTHERS_ENTER) !== 0)
      this.#logger.log(
        'warn',
        `every user of this machine can read secrets in ${this.#directory}: ${shell`chmod -R o= ${this.#directory}`}`,
      );
  }

  #watch(onChange: () => void): void {
    if (this.#closed) return;
    this.#timer = this.#clock.after(SCAN_MS, () => {
      const before = this.names;
      void this.#scan()
        .catch((error: Error) => {
          if (this.names.length > 0)
            this.#logger.log(
              'error',
              'the secrets directory cannot be read any more: this worker offers no secrets until it can',
              { error: error.message },
            );
          this.names = [];
        })
        .then(() => {
          const hasChanged = this.names.join() !== before.join();
          if (hasChanged && !this.#closed) onChange();
          this.#watch(onChange);
        });
    });
  }
}
