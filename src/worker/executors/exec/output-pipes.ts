import { execFile } from 'node:child_process';
import { closeSync, constants, mkdtempSync, openSync, readSync, rmSync } from 'node:fs';
import { Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import type { OutputStream } from './launcher.ts';

const run = promisify(execFile);
/** The buffer of drain(). A listener must copy the chunk at once. */
const drainBuffer = Buffer.allocUnsafe(1 << 16);
/** Enough to empty any pipe. Bounded, because an escaped process could write forever. */
const MAX_DRAIN_READS = 64;

/** The file descriptors for stdout and stderr of a child process. */
export interface WriteEnds {
  readonly stdout: number;
  readonly stderr: number;
}

/**
 * Pipes for the output of a program. A pipe of Node.js is a socket, and a program that opens
 * /dev/stdout or /dev/stderr by name (tee, curl -o) gets ENXIO from a socket. So these are FIFOs.
 * Their names are deleted before the program starts.
 */
export class OutputPipes {
  /** The chunk is valid only during the call. */
  onChunk: (stream: OutputStream, chunk: Uint8Array) => void = () => {};
  readonly #streams: readonly {
    readonly name: OutputStream;
    readonly fd: number;
    readonly socket: Socket;
  }[];

  /** The caller must close the write ends as soon as the child process has them. */
  static async create(): Promise<{ readonly pipes: OutputPipes; readonly ends: WriteEnds }> {
    const directory = mkdtempSync(join(tmpdir(), 'quorate-output-'));
    const opened: number[] = [];
    const open = (path: string, flags: number): number => {
      const fd = openSync(path, flags);
      opened.push(fd);
      return fd;
    };

    try {
      const [out, err] = [join(directory, 'stdout'), join(directory, 'stderr')];
      // A program that runs as another user can open them by name, too.
      await run('mkfifo', ['-m', '666', out, err]);

      // Open the read ends first, because opening a FIFO for writing blocks until it has a reader.
      const readFlags = constants.O_RDONLY | constants.O_NONBLOCK;
      const reading = [open(out, readFlags), open(err, readFlags)] as const;
      const stdout = open(out, constants.O_WRONLY);
      const stderr = open(err, constants.O_WRONLY);
      return { pipes: new OutputPipes(reading), ends: { stdout, stderr } };
    } catch (error) {
      for (const fd of opened) closeSync(fd);
      throw error;
    } finally {
      rmSync(directory, { recursive: true, force: true });
    }
  }

  private constructor([stdout, stderr]: readonly [number, number]) {
    const read = (name: OutputStream, fd: number) => {
      const socket = new Socket({ fd, readable: true, writable: false });
      socket.on('data', (chunk: Buffer) => this.onChunk(name, chunk));
      socket.on('error', () => {});
      return { name, fd, socket };
    };
    this.#streams = [read('stdout', stdout), read('stderr', stderr)];
  }

  /** Reads the pipes synchronously. After the last writer's exit, this completes the output. */
  drain(): void {
    for (const { name, fd, socket } of this.#streams) {
      if (socket.destroyed) continue;
      for (let reads = 0; reads < MAX_DRAIN_READS; reads++) {
        let length = 0;
        try {
          length = readSync(fd, drainBuffer);
        } catch {
          // EAGAIN: the pipe is empty.
        }
        if (length === 0) break;
        this.onChunk(name, drainBuffer.subarray(0, length));
      }
    }
  }

  close(): void {
    for (const { socket } of this.#streams) socket.destroy();
  }
}
