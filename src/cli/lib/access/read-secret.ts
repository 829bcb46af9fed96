import { createInterface } from 'node:readline';
import { MAX_SECRET_BYTES } from '../../../model/secret.ts';
import { decodeTextStream, NotTextError } from '../../../shared/text-file.ts';
import { UsageError } from '../../../terminal/exit.ts';

/** Reads a value from stdin or, on a terminal, from a prompt without echo. Throws UsageError. */
export async function readSecret(name: string): Promise<string> {
  const value = process.stdin.isTTY ? await prompt(name) : await readPipe();
  // The usual cause is a command before the pipe that has failed.
  if (value === '') throw new UsageError(`no value was given for ${name}: nothing was changed`);
  return value;
}

async function readPipe(): Promise<string> {
  let text = '';
  try {
    for await (const part of decodeTextStream(process.stdin)) {
      text += part;
      if (Buffer.byteLength(text) > MAX_SECRET_BYTES + '\r\n'.length)
        throw new UsageError(`a secret may have at most ${MAX_SECRET_BYTES} bytes`);
    }
  } catch (error) {
    if (!(error instanceof NotTextError)) throw error;
    throw new UsageError('the value is not text: store it as base64, or save a text as UTF-8');
  }

  // `echo` adds a newline, so that is removed from a single line. A text with several lines keeps
  // its last newline, because a key of OpenSSH needs it.
  return text.replace(/^([^\n]*?)\r?\n$/, '$1');
}

async function prompt(name: string): Promise<string> {
  // Readline turns off the terminal's echo. It has no output stream here, so it does not echo the
  // input either.
  const reader = createInterface({ input: process.stdin, terminal: true });
  process.stderr.write(`Value of ${name} (hidden): `);

  const lines: string[] = [];
  // If several lines are pasted, they arrive in the same turn of the event loop. Closing only after
  // that turn lets the check below see them.
  reader.on('line', (line) => {
    lines.push(line);
    if (lines.length === 1) setImmediate(() => reader.close());
  });
  await new Promise((resolve) => reader.once('close', resolve));
  process.stderr.write('\n');

  const hasBegunSecondLine = lines.length === 1 && reader.line !== '';
  if (lines.length > 1 || hasBegunSecondLine)
    throw new UsageError('the prompt takes one line: give a longer value on stdin, with < FILE');
  return lines[0] ?? '';
}
