import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process';
import { waitFor } from '../../support/wait.ts';

/** Commands in a process group of their own, as in a terminal. */
export class Job {
  stdout = '';
  stderr = '';
  readonly #script: string;
  readonly #shell: ChildProcessWithoutNullStreams;
  /** Whether all processes have closed their output. */
  #hasEnded = false;

  constructor(script: string, cwd: string, env: NodeJS.ProcessEnv) {
    this.#script = script;
    this.#shell = spawn('bash', ['-e', '-c', script], { cwd, env, detached: true });
    for (const stream of ['stdout', 'stderr'] as const)
      this.#shell[stream].setEncoding('utf8').on('data', (text: string) => {
        this[stream] += text;
      });
    this.#shell.once('close', () => {
      this.#hasEnded = true;
    });
  }

  /** Rejects if the job ends before `look` returns a value. */
  until<T>(what: string, look: () => T | null | false | undefined): Promise<T> {
    const seen = (): string => `${this.#script} printed:\n${this.stdout}${this.stderr}`;
    const lookWhileRunning = () => {
      const found = look();
      if (!found && this.#hasEnded) throw new Error(`ended before ${what}; ${seen()}`);
      return found;
    };
    return waitFor(what, lookWhileRunning, seen);
  }

  /** Returns stdout. Rejects unless the exit code is 0. */
  async finish(): Promise<string> {
    await this.until('the exit code 0', () => this.#hasEnded && this.#shell.exitCode === 0);
    return this.stdout;
  }

  pressEnter(): void {
    this.#shell.stdin.write('\n');
  }

  /** Signals all processes of the job, as Ctrl-C does with SIGINT, and waits for their end. */
  async stop(signal: NodeJS.Signals): Promise<void> {
    try {
      if (!this.#hasEnded) process.kill(-(this.#shell.pid as number), signal);
    } catch {
      // The last process has just ended.
    }
    await this.until('the end', () => this.#hasEnded);
  }
}
