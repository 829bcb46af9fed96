import type { ListenEndpoint } from './config.ts';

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
  endpoint: ListenEndpoint,
  flags: string,
): unknown {
  const { code, message } = error as NodeJS.ErrnoException;
  const address = `${endpoint.host}:${endpoint.port}`;
  if (code === 'EADDRINUSE') {
    // Either this manager or its neighbour may be the one that listens on all addresses.
    const { address: resolved = '' } = error as { readonly address?: string };
    const mayBeShared = endpoint.isWidened === true || resolved.startsWith('127.0.1.');
    const reason = mayBeShared
      ? `the port is in use. A manager whose name resolves to 127.0.1.1, or is the machine's own name, listens on all addresses, so no other manager on the machine can share its ports: give each manager a port of its own, in --listen and --initial-cluster`
      : `the port is in use by another process; stop that one or change ${flags}`;
    return new ListenError('addressInUse', `${subject} cannot listen on ${address}: ${reason}`, {
      cause: error,
    });
  }

  if (code === 'EACCES' || isHostUnavailable(error)) {
    return new ListenError(
      'addressUnavailable',
      `${subject} cannot listen on ${address} (${message}): change ${flags}`,
      { cause: error },
    );
  }
  return error;
}
