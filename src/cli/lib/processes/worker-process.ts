/**
 * Runs the worker of `quorate agent --handlers` in a process of its own. A handler can crash its
 * whole process even from a thread, for example by running out of memory. That must not also end
 * the agent's manager, whose vote the cluster may need.
 */
import { type ChildProcess, fork, spawn } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import type { AgentWorker, InProcessWorker, WorkerSetup } from '../../../agent/worker.ts';
import { systemClock, type Timer } from '../../../shared/clock.ts';
import { type CliCode, toErrorCode, UsageError } from '../../../terminal/exit.ts';
import { parseCloseOptions, type WorkerCloseOptions } from '../../../worker/options.ts';
import { HANDLER_OOM_SCORE_OFFSET } from '../../../worker/resources/cgroups.ts';
import { STOP_EXTRA_MS } from './lifetime.ts';

/** A message from the agent to its worker process. */
type Request<Flags> =
  | { readonly type: 'start'; readonly setup: WorkerSetup; readonly flags: Flags }
  | { readonly type: 'token'; readonly token: string }
  | { readonly type: 'close'; readonly options: WorkerCloseOptions };

/** A message from the worker process to its agent. */
type Report =
  | { readonly type: 'registered'; readonly nodeId: string }
  | { readonly type: 'stopping'; readonly stopTimeoutMs: number }
  | {
      readonly type: 'failed';
      readonly message: string;
      readonly code: CliCode;
      readonly isUsage: boolean;
    };

/** The agent's handle on its worker process. `serveAgent` runs at the other end. */
export class WorkerProcess<Flags> implements AgentWorker {
  /** Empty until the worker has registered. */
  nodeId = '';
  /** Resolves whenever the process has ended, even after `close`. */
  readonly failed: Promise<Error>;
  readonly #child: ChildProcess;
  readonly #registered: Promise<'registered'>;
  /** The error that the worker has reported just before ending its process. */
  #reportedError: Error | null = null;
  /** How long the worker's tasks may take to stop after the drain, as the worker has reported. */
  #stopTimeoutMs = 0;
  #closing: Promise<void> | null = null;

  constructor(setup: WorkerSetup, flags: Flags) {
    // Detached, so that Ctrl-C reaches only the agent, which decides how its worker stops.
    const child = fork(process.argv[1] as string, ['__agent-worker'], {
      detached: true,
      stdio: ['ignore', 'inherit', 'inherit', 'ipc'],
    });
    this.#child = child;

    this.failed = new Promise((resolve) => {
      child.on('error', resolve);
      child.on('close', (code, signal) => {
        const cause = signal ?? `exit code ${code}`;
        resolve(this.#reportedError ?? new Error(`its process ended with ${cause}`));
      });
    });

    this.#registered = new Promise((resolve) => {
      // The code of handlers may send messages too, for example to a process manager.
      child.on('message', (message: { readonly quorate?: Report } | null) => {
        const report = message?.quorate;
        if (!report) return;
        this.#recordReport(report);
        if (report.type === 'registered') resolve('registered');
      });
    });

    if (child.pid !== undefined) killWithThisProcess(child);
    this.#send({ type: 'start', setup, flags });
  }

  async start(): Promise<void> {
    const outcome = await Promise.race([this.#registered, this.failed]);
    if (outcome !== 'registered') throw outcome;
  }

  setToken(token: string): void {
    this.#send({ type: 'token', token });
  }

  /**
   * Stops the worker. Kills its process if that takes longer than its tasks are allowed to, for
   * example because a handler blocks the event loop.
   */
  close(options: WorkerCloseOptions = {}): Promise<void> {
    this.#closing ??= this.#stop(options);
    return this.#closing;
  }

  async #stop(options: WorkerCloseOptions): Promise<void> {
    this.#send({ type: 'close', options });
    const { drainMs } = parseCloseOptions(options);
    // There are two timers, because the worker reports its stop timeout only while it drains.
    let timer: Timer = systemClock.after(drainMs + STOP_EXTRA_MS, () => {
      timer = systemClock.after(this.#stopTimeoutMs, () => this.#child.kill('SIGKILL'));
    });
    await this.failed;
    timer.cancel();
  }

  #recordReport(report: Report): void {
    switch (report.type) {
      case 'registered':
        this.nodeId = report.nodeId;
        break;
      case 'stopping':
        this.#stopTimeoutMs = Math.max(this.#stopTimeoutMs, report.stopTimeoutMs);
        break;
      case 'failed':
        this.#reportedError = report.isUsage
          ? new UsageError(report.message, report.code)
          : Object.assign(new Error(report.message), { code: report.code });
        break;
    }
  }

  #send(request: Request<Flags>): void {
    // If the process has ended, `failed` reports that.
    if (this.#child.connected) this.#child.send(request, () => {});
  }
}

/**
 * Starts a shell that kills the child when this process ends. A child whose event loop is blocked
 * could not notice by itself that its agent was killed.
 */
function killWithThisProcess(child: ChildProcess): void {
  // Nothing is ever written to the shell's stdin, so `read` fails when this process ends and the
  // pipe closes. `$0` is the child's pid.
  const shell = spawn('/bin/sh', ['-c', 'read -r line || kill -9 "$0"', String(child.pid)], {
    detached: true,
    stdio: ['pipe', 'ignore', 'ignore'],
  });
  // Without a shell, the child still ends when its channel closes.
  shell.on('error', () => {});
  child.once('exit', () => shell.kill('SIGKILL'));
}

/**
 * Runs in the worker process, and carries out the agent's requests. Ends the process when the
 * worker has ended, even if handlers have left timers or sockets open.
 */
export function serveAgent<Flags>(
  create: (setup: WorkerSetup, flags: Flags) => Promise<InProcessWorker>,
): void {
  const report = (quorate: Report) =>
    new Promise((resolve) => process.send?.({ quorate }, resolve));
  let worker: InProcessWorker | null = null;
  // A token can arrive while the worker is still being created.
  let token: string | null = null;
  let isClosing = false;

  const run = async (setup: WorkerSetup, flags: Flags): Promise<never> => {
    worker = await create(setup, flags);
    if (token !== null) worker.setToken(token);
    await worker.start();
    await report({ type: 'registered', nodeId: worker.nodeId });
    throw await worker.failed;
  };

  const fail = async (error: Error): Promise<void> => {
    if (isClosing) return;
    // The containers keep running, so that the next worker can adopt them.
    await worker?.close({ timeout: 0, keepContainers: true });
    await report({
      type: 'failed',
      message: error.message,
      code: toErrorCode(error),
      isUsage: error instanceof UsageError,
    });
    process.exit(1);
  };

  const close = async (options: WorkerCloseOptions): Promise<void> => {
    isClosing = true;
    const announce = () =>
      report({ type: 'stopping', stopTimeoutMs: worker?.worker.stopTimeoutMs ?? 0 });
    void announce();
    // The time grows when the worker begins to wait for the replacement of an instance.
    setInterval(announce, 1000);
    await worker?.close(options);
    process.exit(0);
  };

  raiseOomScore();
  // By default, systemd signals all processes of a unit. The agent must get to drain its tasks.
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) process.on(signal, () => {});
  // The channel closes when the agent has ended.
  process.on('disconnect', () => process.kill(process.pid, 'SIGKILL'));
  process.on('message', (request: Request<Flags>) => {
    if (request.type === 'start') run(request.setup, request.flags).catch(fail);
    else if (request.type === 'close') void close(request.options);
    else {
      token = request.token;
      worker?.setToken(token);
    }
  });
}

/** When the machine runs out of memory, the kernel should prefer this process to the manager's. */
function raiseOomScore(): void {
  const file = '/proc/self/oom_score_adj';
  try {
    const score = Number(readFileSync(file, 'utf8'));
    const raised = Math.min(999, score + HANDLER_OOM_SCORE_OFFSET);
    writeFileSync(file, String(Math.max(score, raised)));
  } catch {
    // Only Linux has this file.
  }
}
