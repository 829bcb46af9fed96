/**
 * Runs a command in a service's container, for `quorate services exec`. The engine has no call to
 * kill such a command, so a separate process, the guard, does that (command-guard.pl). The guard
 * recognizes the command's processes by a marker in their environment.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { request } from 'node:http';
import { Socket } from 'node:net';
import { text } from 'node:stream/consumers';
import type { ExecSpec, TerminalSize } from '../../../protocol/schemas/exec.ts';
import { type Clock, pause, sleep, waitAtMost } from '../../../shared/clock.ts';
import { randomString, systemRandom } from '../../../shared/random.ts';
import { readScript } from '../../shared/assets.ts';
import type { CommandOutput, RunningCommand } from '../command.ts';
import type { DockerClient } from './client.ts';
import { type OutputFrame, readFrames } from './logs/frames.ts';
import { RestartWatch } from './restart-watch.ts';

const EXIT_POLL_MS = 50;
const NOT_RUNNABLE_EXIT_CODE = 126;
const SIGKILL_EXIT_CODE = 137;
/**
 * When a container ends, its commands are killed. The engine may take this much longer to report
 * that the container itself has exited.
 */
const CONTAINER_EXIT_MS = 500;
/**
 * While the output is paused, how often the engine is asked, and how long it may take to respond.
 */
const PAUSED_POLL_MS = 400;
/**
 * How much output is read without a pause once the command seems to have exited. This is more than
 * all the buffers between the command and the worker can hold.
 */
const TAIL_BYTES = 4 << 20;
/** If this much waits for the reader, the pause continues even at the risk of losing output. */
const MAX_BUFFERED_BYTES = 32 << 20;
/** Ctrl-D, which ends the input of a terminal. */
const END_OF_TRANSMISSION = '\x04';

/** Starts a command in a running container, from which it inherits its user and its limits. */
export async function startContainerCommand(
  docker: DockerClient,
  containerId: string,
  { command, terminal }: ExecSpec,
  output: CommandOutput,
  clock: Clock,
): Promise<RunningCommand> {
  const marker = `QUORATE_EXEC=${randomString(systemRandom, 16)}`;
  const tty = terminal && { Tty: true, ConsoleSize: [terminal.rows, terminal.columns] };
  const id = await docker.commands.create(containerId, {
    ...tty,
    Cmd: command,
    Env: [marker],
    AttachStdin: true,
    AttachStdout: true,
    AttachStderr: true,
  });

  const socket = new CommandSocket().connect(docker.socket);
  // Until the guard runs, there is no command to kill.
  let kill = (): Promise<unknown> => Promise.resolve();
  const restartWatch = new RestartWatch(docker);
  const close = (): Promise<unknown> => {
    restartWatch.close();
    return kill().then(() => socket.destroy());
  };

  try {
    await once(socket, 'connect');
    socket.on('error', () => {});
    await restartWatch.beginForCommand(containerId);
    kill = await startGuard(socket, [docker.socket, containerId, id, marker]);
    await attach(socket, id, { ...tty });
  } catch (error) {
    await close();
    throw error;
  }

  const resize = (size: TerminalSize): void =>
    void docker.commands.resize(id, size).catch(() => {});
  // Older engines ignore ConsoleSize.
  if (terminal !== null) resize(terminal);

  const copier = new OutputCopier(docker, id, output, clock);
  const runToEnd = async (): Promise<number> => {
    const chunks = readUntilClosed(socket);
    await copier.copy(terminal ? asStdout(chunks) : readFrames(chunks));
    return waitForExitCode(docker, containerId, id, restartWatch, clock);
  };

  return {
    exited: runToEnd().finally(close),
    write: (bytes, onDrained) => socket.write(bytes, onDrained),
    // Closing a terminal's input would make the engine close its output too, so send Ctrl-D.
    endInput: () => (terminal === null ? socket.end() : socket.write(END_OF_TRANSMISSION)),
    resume: () => copier.resume(),
    resize,
    kill,
  };
}

/**
 * Copies a command's output, and pauses while the output's reader is behind.
 *
 * A pause must not outlast the command. Docker 20.10 drops any output that it could not pass on
 * within two seconds of the command's exit, and during those seconds it does not answer questions
 * about the command.
 */
class OutputCopier {
  readonly #docker: DockerClient;
  readonly #execId: string;
  readonly #output: CommandOutput;
  readonly #clock: Clock;
  /** Aborting this ends the current pause. */
  #paused = new AbortController();

  constructor(docker: DockerClient, execId: string, output: CommandOutput, clock: Clock) {
    this.#docker = docker;
    this.#execId = execId;
    this.#output = output;
    this.#clock = clock;
  }

  async copy(frames: AsyncIterable<OutputFrame>): Promise<void> {
    let bytesUntilNextPause = 0;
    for await (const { stream, bytes } of frames) {
      bytesUntilNextPause -= bytes.length;
      const hasRoom = this.#output.write(stream, bytes);
      if (hasRoom || bytesUntilNextPause > 0) continue;

      const reason = await this.#waitForReader();
      bytesUntilNextPause = reason === 'mayHaveExited' ? TAIL_BYTES : 0;
    }
  }

  resume(): void {
    this.#paused.abort();
  }

  async #waitForReader(): Promise<'resumed' | 'mayHaveExited'> {
    this.#paused = new AbortController();
    for (;;) {
      await pause(this.#clock, PAUSED_POLL_MS, this.#paused.signal);
      if (this.#paused.signal.aborted) return 'resumed';
      if (this.#output.bufferedBytes > MAX_BUFFERED_BYTES) continue;

      const state = this.#docker.commands.inspect(this.#execId);
      const hasResponded = await waitAtMost(this.#clock, PAUSED_POLL_MS, state);
      if (!hasResponded || !(await state).Running) return 'mayHaveExited';
    }
  }
}

/** Rejects if the command was killed because its container has ended, or if the engine died. */
async function waitForExitCode(
  docker: DockerClient,
  containerId: string,
  execId: string,
  restartWatch: RestartWatch,
  clock: Clock,
): Promise<number> {
  const inspectCommand = async () => {
    const reported = await docker.commands.inspect(execId);
    await restartWatch.check();
    return reported;
  };

  let state = await inspectCommand();
  // The output can end before the engine has the exit code.
  while (state.Running) {
    await sleep(clock, EXIT_POLL_MS);
    state = await inspectCommand();
  }
  if (state.ExitCode !== SIGKILL_EXIT_CODE) return state.ExitCode ?? NOT_RUNNABLE_EXIT_CODE;

  await sleep(clock, CONTAINER_EXIT_MS);
  const container = await docker.containers.inspect(containerId);
  if (container.State.Status !== 'running') throw new Error('its instance has ended');
  return state.ExitCode;
}

type WriteCallback = (error?: Error | null) => void;

/**
 * The connection that carries a command's input and output.
 *
 * A command may exit before it has read all of its input, as `psql` does at an error in a large
 * dump. The engine then closes the connection, and the next write fails. An ordinary socket would
 * destroy itself together with the unread output, which contains the command's error message. This
 * socket discards the input instead.
 */
export class CommandSocket extends Socket {
  constructor() {
    super({ allowHalfOpen: true });
  }

  override _write(chunk: Buffer, encoding: BufferEncoding, callback: WriteCallback): void {
    super._write(chunk, encoding, ignoreClosedInput(callback));
  }

  override _writev(
    chunks: { chunk: Buffer; encoding: BufferEncoding }[],
    callback: WriteCallback,
  ): void {
    super._writev?.(chunks, ignoreClosedInput(callback));
  }
}

function ignoreClosedInput(callback: WriteCallback): WriteCallback {
  return (error?: NodeJS.ErrnoException | null) => {
    const hasEngineClosed = error?.code === 'EPIPE' || error?.code === 'ECONNRESET';
    callback(hasEngineClosed ? null : error);
  };
}

/**
 * If the engine closes a Unix socket with input unread, Linux delivers all output, and then
 * ECONNRESET in place of the end. Other errors may have cost output, and are thrown.
 */
export async function* readUntilClosed(socket: Socket): AsyncGenerator<Buffer> {
  try {
    yield* socket.iterator({ destroyOnReturn: false });
  } catch (error) {
    const { code, syscall } = error as NodeJS.ErrnoException;
    if (code !== 'ECONNRESET' || syscall !== 'read') throw error;
    if (socket.readableLength > 0) yield socket.read(socket.readableLength);
  }
}

async function* asStdout(chunks: AsyncIterable<Buffer>): AsyncGenerator<OutputFrame> {
  for await (const bytes of chunks) yield { stream: 'stdout', bytes };
}

/**
 * Starts command-guard.pl. Returns a function that tells the guard to kill the command, and that
 * resolves when the guard has exited.
 */
async function startGuard(socket: Socket, args: string[]): Promise<() => Promise<unknown>> {
  const script = readScript('executors/docker/command-guard.pl');
  const guard = spawn('perl', ['-e', script, '--', ...args], {
    detached: true,
    stdio: ['pipe', 'pipe', 'ignore', socket],
  });
  const ended = new Promise((resolve) => guard.on('exit', resolve));

  await new Promise((resolve, reject) => {
    const fail = (reason: string): void => reject(new Error(reason));
    guard.stdout?.once('data', resolve);
    guard.on('error', ({ message }) => fail(`the worker needs perl (${message})`));
    guard.on('exit', () =>
      fail("killing it would need sh in the image, or a worker that is root on the engine's host"),
    );
  });

  guard.stdin?.on('error', () => {});
  return () => {
    guard.stdin?.end();
    return ended;
  };
}

/** Starts the command. From then on the socket carries its input and output. */
function attach(socket: Socket, id: string, body: object): Promise<void> {
  return new Promise((resolve, reject) => {
    request({
      createConnection: () => socket,
      method: 'POST',
      path: `/exec/${id}/start`,
      headers: { 'content-type': 'application/json', connection: 'Upgrade', upgrade: 'tcp' },
    })
      // Node.js paused the socket when the socket was passed to the guard process.
      .on('socket', () => socket.resume())
      .on('upgrade', (_response, _socket, head) => {
        socket.unshift(head);
        resolve();
      })
      .on('response', (response) => text(response).then((why) => reject(new Error(why)), reject))
      .on('error', reject)
      .end(JSON.stringify(body));
  });
}
