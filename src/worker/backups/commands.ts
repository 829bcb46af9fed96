/*
 * Runs the commands that write and load a dump in an instance of the database's service.
 *
 * If the store is slower than the dump command, the output waits in a queue, and the command is
 * paused. But Docker drops any output that is still unread two seconds after a command's exit. So
 * `OutputCopier` (executors/docker/command.ts) reads on despite the pause whenever the command may
 * have exited. With a slow engine that can happen repeatedly, and the queue then keeps growing.
 */
import type { VolumeRef } from '../../model/volume.ts';
import type { CommandOutput, RunningCommand } from '../executors/command.ts';
import { SecretMask } from '../executors/secret-mask.ts';
import type { InstanceAttempt } from '../services/instance.ts';
import type { VolumeTaskContext } from './context.ts';

/**
 * The command is paused when the queue has this size, and resumed when the queue is empty. This is
 * more than Docker's buffers hold, so that each resume can empty those buffers.
 */
const PAUSE_BYTES = 4 << 20;
/**
 * A dump fails if the queue exceeds this size. At the same size, `OutputCopier` stops reading
 * during a pause, so Docker could drop the end of the dump unnoticed.
 */
const MAX_WAITING_BYTES = 32 << 20;
/**
 * Shells, container engines and the worker all use these exit codes for a command that cannot
 * start.
 */
const START_ERRORS: Readonly<Record<number, string>> = {
  126: ' (a command cannot be run)',
  127: ' (a command was not found)',
};

/**
 * `finished` rejects unless the command exits with 0. The command's stderr goes to the private
 * output.
 */
async function startCommand(
  { privateOutput, signal, volumes }: VolumeTaskContext,
  instance: InstanceAttempt,
  argv: readonly string[],
  stdout: { write(bytes: Uint8Array): boolean } & Pick<CommandOutput, 'bufferedBytes'>,
): Promise<{ command: RunningCommand; finished: Promise<void> }> {
  const target = instance.execTarget;
  if (target === null) throw new Error(`the instance of service ${instance.service} has ended`);

  privateOutput.mask(new SecretMask(instance.secrets));
  const output: CommandOutput = {
    write(stream, bytes) {
      if (stream === 'stdout') return stdout.write(bytes);
      privateOutput.write(stream, Buffer.from(bytes));
      return true;
    },
    get bufferedBytes() {
      return stdout.bufferedBytes;
    },
  };

  const findPath = (volume: VolumeRef): string => {
    const path = volumes.findPath(volume);
    if (path === null) throw new Error(`volume ${volume.name} is not on this node any more`);
    return path;
  };
  const command = await target.start(
    { command: instance.fillReferences(argv, findPath), terminal: null },
    output,
  );

  const stopped = AbortSignal.any([signal, target.ended]);
  // A paused command is resumed too, so that its output can reach its end.
  const kill = (): void => {
    command.kill();
    command.resume();
  };
  if (stopped.aborted) kill();
  stopped.addEventListener('abort', kill);

  const finished = command.exited
    .then((code) => {
      if (code === 0) return;
      throw new Error(`${argv[0]} has exited with the code ${code}${START_ERRORS[code] ?? ''}`);
    })
    .finally(() => stopped.removeEventListener('abort', kill));
  // The caller awaits `finished` later. Until then, a rejection must not count as unhandled.
  finished.catch(() => {});
  return { command, finished };
}

/** Lets a loop sleep until `wake` is called or the command ends. */
class ExitWatch {
  hasEnded = false;
  #endSleep = (): void => {};

  /** `start` may begin an operation, whose callback `done` will also end this sleep. */
  sleep(start?: (done: () => void) => void): Promise<void> {
    return new Promise<void>((resolve) => {
      this.#endSleep = resolve;
      start?.(resolve);
    });
  }

  /** Does nothing unless the loop is sleeping. */
  wake(): void {
    this.#endSleep();
  }

  follow(finished: Promise<void>): void {
    const onEnd = (): void => {
      this.hasEnded = true;
      this.wake();
    };
    finished.then(onEnd, onEnd);
  }
}

/**
 * Yields the output of a command, and throws at the end unless the dump is good. The command pushes
 * chunks into a queue, and is paused when `write` returns false. This generator empties the queue,
 * resumes the command, and sleeps until the next chunk or the command's exit wakes it.
 */
export async function* readDump(
  context: VolumeTaskContext,
  instance: InstanceAttempt,
  argv: readonly string[],
): AsyncIterable<Uint8Array> {
  const waiting: Buffer[] = [];
  const watch = new ExitWatch();
  let totalBytes = 0;
  let hasOverflowed = false;
  const stdout = {
    bufferedBytes: 0,
    write(bytes: Uint8Array): boolean {
      waiting.push(Buffer.from(bytes));
      this.bufferedBytes += bytes.byteLength;
      totalBytes += bytes.byteLength;
      hasOverflowed ||= this.bufferedBytes > MAX_WAITING_BYTES;
      watch.wake();
      return this.bufferedBytes < PAUSE_BYTES;
    },
  };

  const { command, finished } = await startCommand(context, instance, argv, stdout);
  watch.follow(finished);
  command.endInput();

  try {
    while (waiting.length > 0 || !watch.hasEnded) {
      if (hasOverflowed)
        throw new Error(
          'the store and the container engine are both too slow, so the end of the dump could be lost',
        );

      const chunk = waiting.shift();
      if (chunk === undefined) {
        command.resume();
        // `resume` may have delivered chunks at once.
        if (waiting.length === 0) await watch.sleep();
      } else {
        stdout.bufferedBytes -= chunk.byteLength;
        yield chunk;
      }
    }

    await finished;
    if (totalBytes === 0) throw new Error(`${argv[0]} has written nothing to its standard output`);
  } finally {
    if (!watch.hasEnded) {
      command.kill();
      command.resume();
    }
  }
}

/** Feeds a dump to a command. The command's stdout is dropped, because it may repeat the dump. */
export async function loadDump(
  context: VolumeTaskContext,
  instance: InstanceAttempt,
  argv: readonly string[],
  dump: AsyncIterable<Uint8Array>,
): Promise<void> {
  const { command, finished } = await startCommand(context, instance, argv, {
    write: () => true,
    bufferedBytes: 0,
  });

  const watch = new ExitWatch();
  watch.follow(finished);

  try {
    for await (const chunk of dump) {
      if (watch.hasEnded) {
        await finished;
        throw new Error(`${argv[0]} has exited before it had read the whole dump`);
      }
      await watch.sleep((done) => command.write(Buffer.from(chunk), done));
    }
    command.endInput();
    await finished;
  } finally {
    if (!watch.hasEnded) command.kill();
  }
}
