import type { Endpoint } from './config.js';

/** A port could not be opened. The text names the address, and the flag that changes it. */
export class ListenError extends Error {
  readonly code: 'addressInUse' | 'addressUnavailable';
  constructor(code: ListenError['code'], message: string, options?: ErrorOptions) {
    super(message, options);
    this.name = 'ListenError';
    this.code = code;
  }
}

/**
 * Turns a known error of a listening socket into a ListenError, and returns any other error as it
 * is.
 */
export function listenError(error: unknown, what: string, at: Endpoint, flags: string): unknown {
  const { code, message } = error as NodeJS.ErrnoException;
  const where = `${at.host}:${at.port}`;
  if (code === 'EADDRINUSE')
    return new ListenError(
      'addressInUse',
      `${what} cannot listen on ${where}: the port is in use by another process; stop that one or change ${flags}`,
      {
        cause: error,
      },
    );
  if (
    code === 'EADDRNOTAVAIL' ||
    code === 'EACCES' ||
    code === 'ENOTFOUND' ||
    code === 'EAI_AGAIN'
  ) {
    return new ListenError(
      'addressUnavailable',
      `${what} cannot listen on ${where} (${message}): change ${flags}`,
      { cause: error },
    );
  }
  return error;
}
