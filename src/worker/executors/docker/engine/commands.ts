/* The calls that run further commands in a running container. */
import type { TerminalSize } from '../../../../protocol/schemas/exec.ts';
import type { CommandRunner } from '../../executor.ts';
import { runCheckCommand } from '../check-command.ts';
import { type EngineConnection, NO_TIMEOUT } from './connection.ts';

export class CommandCalls {
  readonly #engine: EngineConnection;

  constructor(engine: EngineConnection) {
    this.#engine = engine;
  }

  /** Runs a health check in a container. */
  runCheck(id: string, ...check: Parameters<CommandRunner>): ReturnType<CommandRunner> {
    return this.#engine.request(
      (docker) => runCheckCommand(docker.getContainer(id), ...check),
      NO_TIMEOUT,
    );
  }

  /** Prepares a command in a container, and returns its id. command.ts starts it. */
  async create(id: string, body: object): Promise<string> {
    const exec = await this.#engine.request((docker, abortSignal) =>
      docker.getContainer(id).exec({ ...body, abortSignal }),
    );
    return exec.id;
  }

  inspect(id: string): Promise<{ readonly Running: boolean; readonly ExitCode: number | null }> {
    return this.#engine.request((docker, abortSignal) =>
      docker.getExec(id).inspect({ abortSignal }),
    );
  }

  async resize(id: string, { rows, columns }: TerminalSize): Promise<void> {
    await this.#engine.request((docker) => docker.getExec(id).resize({ h: rows, w: columns }));
  }
}
