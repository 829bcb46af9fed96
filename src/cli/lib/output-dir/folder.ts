/**
 * The folder of `--output-dir`, which belongs to one job:
 *
 *     .quorate-output    the job's id, and the revision of its submit, because an id can be reused
 *     7/                 an element that has succeeded: stdout, stderr, task.json and files/
 *     .failed/8/         an element that has not
 *     .partial-…/        an element that is being fetched
 *
 * An element is written under a name that belongs to one process, and appears by one rename. So an
 * element is whole or missing, whenever a command is killed, and several commands need no lock. It
 * is synced before that rename, because a power cut could otherwise leave it with empty files.
 *
 * PERF: the calls are synchronous, because an element needs a dozen tiny ones.
 */
import { hash } from 'node:crypto';
import { existsSync, mkdirSync, readdirSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { hostname } from 'node:os';
import { dirname, join, resolve } from 'node:path';
import { renameOverSync } from '../../../../system/entries.ts';
import { createRandomName, hasCode } from '../../../../system/platform.ts';
import { syncFileSystem, writeAndSyncSync } from '../../../../system/sync.ts';
import { OUTPUT_MARK } from '../../../model/tasks/archive.ts';
import { shell } from '../../../model/text/shell.ts';
import { sleep, systemClock } from '../../../shared/clock.ts';
import { tryParseObject, tryReadFile } from '../../../shared/try-read.ts';
import { UsageError } from '../../../terminal/exit.ts';

export const FAILED = '.failed';
/** A folder can be shared by several machines, and a process id means something only on its own. */
const PARTIAL = `.partial-${hash('sha256', hostname()).slice(0, 8)}-`;
/** Another command may have created the mark, and not have written it yet. */
const MARK_WAIT_MS = 500;

/** The content of the mark. It has no revision until the job has been submitted. */
export interface FolderOwner {
  readonly id: string;
  readonly submittedRevision?: number;
}

export class OutputFolder {
  readonly path: string;
  #owner: FolderOwner;
  /** Whether this command has claimed the folder, and the job has not been submitted yet. */
  #isReserved = false;

  private constructor(path: string, owner: FolderOwner) {
    this.path = path;
    this.#owner = owner;
  }

  /**
   * Claims a new or empty folder for a job, or opens the folder that the job has already. Throws
   * UsageError for any other folder. `findRevision` asks the cluster for the job's submit.
   */
  static async claim(
    path: string,
    id: string,
    findRevision: () => Promise<number | null>,
  ): Promise<OutputFolder> {
    const folder = new OutputFolder(path, { id });
    try {
      folder.#isReserved = folder.#reserve();
    } catch (error) {
      throw folder.#refuse(`it cannot be written (${(error as Error).message})`);
    }
    if (folder.#isReserved) return folder;

    const owner = await folder.#readOwner();
    if (owner === null) throw folder.#refuse('it has other content');
    if (owner.id !== id)
      throw folder.#refuse(
        `it belongs to ${owner.id}, which '${shell`quorate wait ${owner.id} --output-dir ${path}`}' follows`,
      );
    if (owner.submittedRevision !== undefined && owner.submittedRevision !== (await findRevision()))
      throw folder.#refuse(`it has the output of an earlier task with the id ${id}`);

    folder.#owner = owner;
    folder.#removeAbandoned();
    return folder;
  }

  /** Returns false if the folder is not empty. */
  #reserve(): boolean {
    mkdirSync(this.path, { recursive: true });
    if (readdirSync(this.path).length > 0) return false;
    try {
      writeFileSync(join(this.path, OUTPUT_MARK), JSON.stringify(this.#owner), { flag: 'wx' });
      return true;
    } catch (error) {
      if (hasCode(error, 'EEXIST')) return false;
      throw error;
    }
  }

  async #readOwner(): Promise<FolderOwner | null> {
    const path = join(this.path, OUTPUT_MARK);
    if (tryReadFile(path) === '') await sleep(systemClock, MARK_WAIT_MS);
    const owner = tryParseObject<FolderOwner>(tryReadFile(path));
    return typeof owner?.id === 'string' ? (owner as FolderOwner) : null;
  }

  #refuse(reason: string): UsageError {
    return new UsageError(`--output-dir ${this.path}: ${reason}. Name a new or empty folder`);
  }

  /** Records which submit the folder belongs to. With a unique key, that can have another id. */
  bind({ id, submittedRevision }: Required<FolderOwner>): void {
    this.#isReserved = false;
    if (this.#owner.submittedRevision === submittedRevision) return;

    this.#owner = { id, submittedRevision };
    const partial = this.createPartial();
    writeAndSyncSync(join(partial, OUTPUT_MARK), JSON.stringify(this.#owner));
    renameOverSync(join(partial, OUTPUT_MARK), join(this.path, OUTPUT_MARK));
    removeFolder(partial);
  }

  /** Frees the folder for another job, because the submit has failed. */
  release(): void {
    if (this.#isReserved) rmSync(join(this.path, OUTPUT_MARK), { force: true });
  }

  /** Removes what killed commands have left behind. */
  #removeAbandoned(): void {
    for (const name of readdirSync(this.path)) {
      const pid = name.startsWith(PARTIAL) ? Number.parseInt(name.slice(PARTIAL.length), 10) : 0;
      if (pid > 0 && !isRunning(pid)) removeFolder(join(this.path, name));
    }
  }

  createPartial(): string {
    // Unlike `mkdtemp`, this leaves the permissions to the user's umask.
    const path = join(this.path, `${PARTIAL}${process.pid}-${createRandomName(8)}`);
    mkdirSync(path);
    return path;
  }

  /** Makes the partial elements durable. One call serves them all, however many files they have. */
  flush(): Promise<void> {
    return syncFileSystem(resolve(this.path));
  }

  /** Gives a complete and synced element its name. Returns false if that name is taken. */
  place(partial: string, name: string): boolean {
    const target = join(this.path, name);
    if (name.includes('/')) mkdirSync(dirname(target), { recursive: true });
    try {
      renameSync(partial, target);
      return true;
    } catch (error) {
      if (hasCode(error, 'ENOTEMPTY', 'EEXIST')) return false;
      throw error;
    }
  }

  /** Removes an outdated element. It disappears by one rename too. */
  remove(name: string): void {
    const partial = this.createPartial();
    try {
      renameSync(join(this.path, name), join(partial, 'outdated'));
    } catch (error) {
      if (!hasCode(error, 'ENOENT')) throw error;
    } finally {
      removeFolder(partial);
    }
  }

  /** A script may take the mere presence of that folder for a failure. */
  removeFailedIfEmpty(): void {
    const path = join(this.path, FAILED);
    const entries = existsSync(path)
      ? readdirSync(path, { recursive: true, withFileTypes: true })
      : [];
    if (entries.every((entry) => entry.isDirectory())) removeFolder(path);
  }
}

export const removeFolder = (path: string): void => rmSync(path, { recursive: true, force: true });

function isRunning(pid: number): boolean {
  try {
    return process.kill(pid, 0);
  } catch (error) {
    return !hasCode(error, 'ESRCH');
  }
}
