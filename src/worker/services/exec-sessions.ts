import { QuorateError } from '../../protocol/errors.ts';
import { EXEC_LEASE_MS, MAX_EXECS_PER_NODE } from '../../protocol/exec.ts';
import type { ExecProgress, ExecRequest, ExecResponse } from '../../protocol/schemas/exec.ts';
import type { Clock, Timer } from '../../shared/clock.ts';
import { ExecSession, type ExecTarget } from './exec-session.ts';

export interface ExecSessionsOptions {
  readonly isAllowed: boolean;
  /** Returns null unless the attempt with this epoch is an instance that runs now. */
  findTarget(epoch: number): ExecTarget | null;
  nodeId(): string;
  readonly clock: Clock;
}

interface Entry {
  readonly session: ExecSession;
  /** The token that has created the command. No other token may drive it. */
  readonly tokenId: string;
  /** Counted in ticks, so that time in which a handler blocked this process does not count. */
  silentMs: number;
}

const TICK_MS = 1000;

/**
 * The commands that callers run in this node's instances. If a caller is silent for EXEC_LEASE_MS,
 * its command is killed.
 */
export class ExecSessions {
  readonly #options: ExecSessionsOptions;
  readonly #entries = new Map<string, Entry>();
  #timer: Timer | null = null;

  constructor(options: ExecSessionsOptions) {
    this.#options = options;
  }

  /** Never rejects. */
  async handle(request: ExecRequest): Promise<ExecResponse> {
    try {
      return { progress: 'create' in request ? this.#create(request) : await this.#step(request) };
    } catch (error) {
      const code = error instanceof QuorateError ? error.code : 'execInterrupted';
      return { code, detail: (error as Error).message } as ExecResponse;
    }
  }

  close(): void {
    this.#timer?.cancel();
    for (const { session } of this.#entries.values()) session.kill('its worker stops');
    this.#entries.clear();
  }

  #create({ id, tokenId, create }: Extract<ExecRequest, { create: unknown }>): ExecProgress {
    const { isAllowed, findTarget, nodeId, clock } = this.#options;
    if (!isAllowed)
      throw new QuorateError(
        'execNotAllowed',
        `node ${nodeId()} runs no commands in instances: its worker or agent needs --allow-service-exec`,
      );
    const target = findTarget(create.epoch);
    if (target === null)
      throw new QuorateError(
        'execUnavailable',
        `the instance on node ${nodeId()} has not started yet, or has just ended: try again`,
      );
    if (this.#entries.size >= MAX_EXECS_PER_NODE)
      throw new QuorateError(
        'execUnavailable',
        `node ${nodeId()} runs ${MAX_EXECS_PER_NODE} commands already: wait until one has ended`,
      );

    const session = new ExecSession(create, target, clock);
    this.#entries.set(id, { session, tokenId, silentMs: 0 });
    this.#timer ??= clock.after(TICK_MS, () => this.#tick());
    return { stdinBytes: 0, output: [], exitCode: null };
  }

  #step({ id, tokenId, step }: Extract<ExecRequest, { step: unknown }>): Promise<ExecProgress> {
    const entry = this.#entries.get(id);
    if (entry?.tokenId !== tokenId)
      throw new QuorateError(
        'execInterrupted',
        `node ${this.#options.nodeId()} has no such command of this token: it was closed, its worker has restarted, or no call came for ${EXEC_LEASE_MS / 1000} s`,
      );

    entry.silentMs = 0;
    if (step.close) this.#entries.delete(id);
    return entry.session.step(step);
  }

  #tick(): void {
    for (const [id, entry] of this.#entries) {
      entry.silentMs += TICK_MS;
      if (entry.silentMs < EXEC_LEASE_MS) continue;
      entry.session.kill('its caller fell silent');
      this.#entries.delete(id);
    }

    const { clock } = this.#options;
    this.#timer = this.#entries.size === 0 ? null : clock.after(TICK_MS, () => this.#tick());
  }
}
