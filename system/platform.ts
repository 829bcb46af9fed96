export const isLinux = process.platform === 'linux';
export const isWindows = process.platform === 'win32';

/** Whether `node --permission` is in effect. It forbids fsync, whatever else it allows. */
export const isRestricted =
  process.permission !== undefined &&
  ![...process.execArgv, process.env['NODE_OPTIONS']].join(' ').includes('--permission-audit');
export const mayStartProcesses = !isRestricted || process.permission.has('child');

/** Whether this is an error of the system with one of these codes. */
export const hasCode = (error: unknown, ...codes: string[]): boolean =>
  codes.includes((error as NodeJS.ErrnoException).code ?? '');

/**
 * Returns a name that no other user can predict. This uses the global `crypto`, so that short
 * commands do not load node:crypto until they need a name.
 */
export const createRandomName = (bytes: number): string =>
  Buffer.from(crypto.getRandomValues(new Uint8Array(bytes))).toString('hex');
