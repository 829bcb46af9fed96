import { spawn } from 'node:child_process';
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import {
  chmodSync,
  lchownSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  rmdirSync,
  writeFileSync,
} from 'node:fs';
import { lstat, readdir } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { dirname, join, resolve } from 'node:path';
import { pause, systemClock } from '../../../shared/clock.ts';
import type { Logger } from '../../../shared/logger.ts';
import type { ResolvedFile } from '../../resources/attempt-resources.ts';
import { isAlive, OWN_PROCESS_KEY } from '../../resources/processes.ts';
import { maskDescriptors } from './descriptors.ts';
import type { ExecUser } from './exec-user.ts';

/**
 * A shell script that removes the directories $0 and $@, including read-only subdirectories, unless
 * something is mounted in one. It must run as their owner: another program could swap a
 * subdirectory for a link meanwhile, and so make root delete other files.
 *
 * It looks for the directories' names among the mounts, gives the owner full rights to all
 * subdirectories, and deletes everything from the bottom up.
 */
export const REMOVE_SCRATCH = `mounts=$(cat /proc/self/mountinfo 2>/dev/null)
for path in "$0" "$@"; do case $mounts in *"/\${path##*/}"*) exit 1 ;; esac; done
find "$0" "$@" -xdev -type d ! -perm -700 -exec chmod u+rwx {} ';'
find "$0" "$@" -xdev -depth -delete`;

/**
 * PERF: starting that script costs more than deleting a hundred files. So after one start, the
 * directories of this long share the next. Otherwise bench/sweep.ts costs 40 % more CPU time.
 */
const REMOVAL_INTERVAL_MS = 500;

type Owner = Pick<ExecUser, 'uid' | 'gid'> | null;

/** Creates a temporary directory for each attempt, and removes those of a killed predecessor. */
export class ScratchDirectories {
  readonly #parent = resolve(tmpdir());
  readonly #prefix: string;
  readonly #user: ExecUser | null;
  readonly #logger: Logger;
  /** The directories that wait for the next start of the script, and the end of that run. */
  #batch: { readonly paths: string[]; readonly removed: Promise<void> } | null = null;
  #nextStartAt = 0;
  readonly #closed = new AbortController();

  constructor(nodeId: string, user: ExecUser | null, logger: Logger) {
    // Workers in different PID namespaces may share /tmp, and look dead to each other. The name is
    // short because socket paths are limited to 107 bytes.
    this.#prefix = `quorate-${createHash('sha256').update(nodeId).digest('hex').slice(0, 6)}-`;
    this.#user = user;
    this.#logger = logger;
    void this.#removeOrphans();
  }

  /**
   * Creates a directory with mode 0700, and returns its path. Throws the system's error. `fill` is
   * called while the worker still owns the directory. Once the programs' user owns it, any program
   * could replace the directory with a link. With `isFilledLater`, the caller must call `handOver`.
   */
  create(fill: (path: string) => void = () => {}, { isFilledLater = false } = {}): string {
    const path = mkdtempSync(join(this.#parent, `${this.#prefix}${OWN_PROCESS_KEY}-`));
    try {
      fill(path);
      if (!isFilledLater) this.handOver(path);
    } catch (error) {
      void this.remove(path);
      throw error;
    }
    return path;
  }

  /** Gives a directory to the programs' user. */
  handOver(path: string): void {
    if (this.#user !== null) lchownSync(path, this.#user.uid, this.#user.gid);
  }

  /** Writes files that only the program's user can read. Call it from the `fill` of `create`. */
  writeFiles(directory: string, files: readonly ResolvedFile[]): void {
    for (const { target, content, mode } of files) {
      // The inner join resolves each `..`, so that the target cannot leave the directory.
      const path = join(directory, join('/', target));
      mkdirSync(dirname(path), { recursive: true, mode: 0o700 });
      writeFileSync(path, content, { mode: 0o400 });
      if (mode !== undefined) chmodSync(path, mode);
    }

    if (this.#user === null || files.length === 0) return;
    for (const name of ['', ...readdirSync(directory, { recursive: true, encoding: 'utf8' })])
      lchownSync(join(directory, name), this.#user.uid, this.#user.gid);
  }

  /** Never rejects: a failure is logged. */
  async remove(path: string): Promise<void> {
    if (removeEmpty(path)) return;

    try {
      const { uid, gid } = await lstat(path);
      // The worker still owns a directory that it has not finished filling. A directory left by an
      // earlier worker also has another owner if `execUser` has changed since.
      const owner = uid === process.getuid?.() ? null : { uid, gid };
      const isUsualOwner = uid === (this.#user?.uid ?? process.getuid?.());
      if (isUsualOwner) await this.#removeInBatch(path);
      // Another directory may have made the batch fail.
      if (!removeEmpty(path)) await runRemoval([path], owner);
    } catch (error) {
      if (removeEmpty(path)) return;
      this.#logger.log(
        'warn',
        `the scratch directory ${path} could not be removed: remove it by hand`,
        { reason: (error as Error).message },
      );
    }
  }

  /** Never rejects. */
  #removeInBatch(path: string): Promise<void> {
    if (this.#batch === null) {
      const paths: string[] = [];
      const waitMs = Math.max(0, this.#nextStartAt - systemClock.nowMs());
      const removed = pause(systemClock, waitMs, this.#closed.signal).then(() => {
        this.#batch = null;
        this.#nextStartAt = systemClock.nowMs() + REMOVAL_INTERVAL_MS;
        return runRemoval(paths, this.#user).catch(() => {});
      });
      this.#batch = { paths, removed };
    }

    this.#batch.paths.push(path);
    return this.#batch.removed;
  }

  /** From now on, no removal waits, because the process may be about to exit. */
  close(): void {
    this.#closed.abort();
  }

  async #removeOrphans(): Promise<void> {
    for (const name of await readdir(this.#parent).catch(() => [])) {
      if (!name.startsWith(this.#prefix)) continue;

      // After the prefix come the key of the worker's process, and the random suffix of mkdtemp.
      const processKey = /^(\d+\.\d+)-\w{6}$/.exec(name.slice(this.#prefix.length))?.[1];
      if (processKey !== undefined && !isAlive(processKey))
        await this.remove(join(this.#parent, name));
    }
  }
}

async function runRemoval(paths: readonly string[], owner: Owner): Promise<void> {
  const shell = spawn('/bin/sh', ['-c', REMOVE_SCRATCH, ...paths], {
    uid: owner?.uid,
    gid: owner?.gid,
    cwd: '/',
    env: { PATH: process.env['PATH'] },
    stdio: maskDescriptors(['ignore', 'ignore', 'pipe']).stdio,
  });

  let stderr = '';
  shell.stderr?.on('data', (chunk) => {
    stderr = (stderr + chunk).slice(0, 500);
  });
  const [exitCode] = await once(shell, 'close');
  if (exitCode !== 0) throw new Error(stderr || 'something is mounted in it');
}

/** Returns whether the directory is gone. */
function removeEmpty(path: string): boolean {
  try {
    rmdirSync(path);
    return true;
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === 'ENOENT';
  }
}
