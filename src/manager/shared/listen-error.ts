import type { Endpoint } from './config.js';

const HOST_CODES = ['EADDRNOTAVAIL', 'ENOTFOUND', 'EAI_AGAIN'];

/** Whether a socket cannot listen because its host is not an address of this machine. */
export const isHostUnavailable = (error: unknown): boolean =>
  HOST_CODES.includes((error as NodeJS.ErrnoException).code ?? '');

/** A port could not be opened. The text names the address, and the flag that changes it. */
export class ListenError extends Error {
  readonly code: 'addressInUse' | 'addressUnavailable';
  constructor(code: ListenError['code'], message: string, options?: ErrorOptions) {
    super(message, options);
    this.name = 'ListenError';
    this.code = code;
  }
}

/** Maps a known socket error to a ListenError. Returns other errors unchanged. */
export function listenError(
  error: unknown,
  subject: string,
  endpoint: Endpoint,
  flags: string,
): unknown {
  const { code, message } = error as NodeJS.ErrnoException;
  const address = `${endpoint.host}:${endpoint.port}`;
  if (code === 'EADDRINUSE')
    return new ListenError(
      'addressInUse',
      `${subject} cannot listen on ${address}: the port is in use by another process; stop that one or change ${flags}`,
      { cause: error },
    );

  if (code === 'EACCES' || isHostUnavailable(error)) {
    return new ListenError(
      'addressUnavailable',
      `${subject} cannot listen on ${address} (${message}): change ${flags}`,
      { cause: error },
    );
  }
  return error;
}
