/**
 * The API of Podman 5.8.2 takes a line that is half written for a whole one, and may skip the lines
 * after it. So the worker reads the log from its file.
 */
import { open } from 'node:fs/promises';
import type { LogLine } from './frames.ts';

const CHUNK_BYTES = 65_536;
/**
 * Each line begins with its time, its stream and a tag: `F` for a full line, or `P` for a part that
 * has no line feed. Some versions of conmon, which writes the file, end the last part with an `F`
 * without a space. That tag stands for no output.
 */
const HEAD = /^(\S+) (stdout|stderr) ([FP] ?)/;

/**
 * Yields the lines that are completely written. At the end of the file it reads on if `waitForMore`
 * resolves to true. Throws if the file cannot be read, or has another format.
 */
export async function* readPodmanLog(
  path: string,
  waitForMore: () => Promise<boolean>,
): AsyncGenerator<LogLine> {
  const file = await open(path);
  try {
    const chunk = Buffer.alloc(CHUNK_BYTES);
    let rest = '';
    for (;;) {
      const { bytesRead } = await file.read(chunk, 0, CHUNK_BYTES, null);
      if (bytesRead === 0 && !(await waitForMore())) return;
      const lines = (rest + chunk.toString('latin1', 0, bytesRead)).split('\n');
      rest = lines.pop() as string;
      for (const line of lines) yield parseLine(line);
    }
  } finally {
    await file.close();
  }
}

function parseLine(line: string): LogLine {
  const [head, time = '', stream, kind] = HEAD.exec(line) ?? [];
  if (head === undefined) throw new Error("the container engine's log has an unknown format");
  return {
    stream: stream as LogLine['stream'],
    bytes: Buffer.from(line.slice(head.length) + (kind === 'F ' ? '\n' : ''), 'latin1'),
    loggedAt: Date.parse(time),
  };
}
