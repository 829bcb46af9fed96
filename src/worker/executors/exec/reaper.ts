import { type ChildProcess, spawn } from 'node:child_process';
import type { Logger } from '../../../shared/logger.ts';

/** Seconds between SIGTERM and SIGKILL for programs whose worker has died. */
const GRACE_S = 5;

/**
 * Returns the reaper's shell script, which does this:
 *
 * 1. It keeps the ids of the process groups in a string such as ` 12 34 `. The line `+ 56` appends
 *    a group. The line `- 12` removes one, by joining the text before it to the text after it.
 * 2. At the end of its input, it signals each group. For `kill`, a negative number means a group.
 * 3. It checks each second whether any group is left (signal 0), and kills them after GRACE_S.
 */
function createScript(skipsGrace: boolean): string {
  const ignoreSignals = skipsGrace ? "trap '' TERM INT" : '';
  const firstSignal = skipsGrace ? 'KILL' : 'TERM';
  return `
${ignoreSignals}
groups=' '
while read -r change group; do
  case "$change$groups" in
    +*) groups="$groups$group " ;;
    -*" $group "*) groups="\${groups%%" $group "*} \${groups#*" $group "}" ;;
  esac
done
for group in $groups; do kill -s ${firstSignal} -- "-$group" 2>/dev/null; done
left=${GRACE_S}
while [ "$left" -gt 0 ]; do
  alive=
  for group in $groups; do kill -s 0 -- "-$group" 2>/dev/null && alive=1; done
  [ -n "$alive" ] || exit 0
  sleep 1
  left=$((left - 1))
done
for group in $groups; do kill -s KILL -- "-$group" 2>/dev/null; done
`;
}

/**
 * Ends the programs of a worker that crashed or was killed with SIGKILL. The reaper is a shell in
 * its own session, which is started with the first program. The worker tells the reaper the process
 * group of each program. When the worker dies, the reaper's stdin closes, and the reaper ends those
 * groups.
 */
export class ProcessReaper {
  readonly #logger: Logger;
  readonly #script: string;
  readonly #groups = new Set<number>();
  #shell: ChildProcess | null = null;
  #isShellMissing = false;
  #hasWarned = false;

  /**
   * Set `skipsGrace` for programs that survive SIGTERM and SIGINT. The reaper then ignores those
   * signals too, and ends the programs with SIGKILL at once.
   */
  constructor(logger: Logger, { skipsGrace = false } = {}) {
    this.#script = createScript(skipsGrace);
    this.#logger = logger;
  }

  add(group: number): void {
    this.#groups.add(group);
    if (this.#shell === null) this.#open();
    else this.#send('+', group);
  }

  /** Call it when the group has ended, because the system can use its number again. */
  remove(group: number): void {
    if (this.#groups.delete(group)) this.#send('-', group);
  }

  close(): void {
    this.#shell?.stdin?.end();
    this.#shell = null;
  }

  #open(): void {
    if (this.#isShellMissing) return;

    let shell: ChildProcess;
    try {
      shell = spawn('/bin/sh', ['-c', this.#script], {
        detached: true,
        stdio: ['pipe', 'ignore', 'ignore'],
        cwd: '/',
        env: { PATH: process.env.PATH ?? '' },
      });
    } catch (error) {
      // ENOMEM and similar errors. A throw would fail an attempt whose program runs already.
      this.#onSpawnFailed(error as NodeJS.ErrnoException);
      return;
    }

    shell.on('error', (error) => {
      if (this.#shell === shell) this.#shell = null;
      this.#onSpawnFailed(error);
    });
    // If the reaper was killed, the next program starts another one, which gets all groups.
    shell.on('exit', () => {
      if (this.#shell === shell) this.#shell = null;
    });
    shell.on('spawn', () => {
      this.#hasWarned = false;
    });

    shell.stdin?.on('error', () => {});
    shell.unref();
    // Without a free file descriptor (EMFILE) there is no pipe.
    (shell.stdin as unknown as { unref(): void } | undefined)?.unref();

    this.#shell = shell;
    for (const group of this.#groups) this.#send('+', group);
  }

  /** The next program tries again, unless there is no usable shell. */
  #onSpawnFailed(error: NodeJS.ErrnoException): void {
    this.#isShellMissing = error.code === 'ENOENT' || error.code === 'EACCES';
    if (this.#hasWarned) return;
    this.#hasWarned = true;
    this.#logger.log(
      'warn',
      '/bin/sh cannot be started to guard programs: if this worker is killed, its programs keep running',
      { error: error.message },
    );
  }

  #send(change: '+' | '-', group: number): void {
    this.#shell?.stdin?.write(`${change} ${group}\n`);
  }
}
