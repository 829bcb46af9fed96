import { UsageError } from '../../terminal/exit.ts';

const REASONS: Readonly<Record<string, string>> = {
  ENOENT: 'there is no such file',
  EISDIR: 'it is a directory',
  EACCES: 'you may not read it',
};

/** Turns common errors of reading a file into a UsageError. Rethrows all others. */
export function rethrowReadError(path: string): (error: NodeJS.ErrnoException) => never {
  return (error) => {
    const reason = REASONS[error.code ?? ''];
    throw reason === undefined ? error : new UsageError(`${path}: ${reason}`);
  };
}
