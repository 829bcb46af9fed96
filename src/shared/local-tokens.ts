/*
 * Only Linux tells a manager which user has connected to it. On other systems, a port without
 * tokens or certificates therefore has a *local token*, in a file that only the manager's user can
 * read (manager/shared/local-token.ts). This file is the callers' side.
 *
 * Another user could listen on a port, and collect what our clients send. So a token belongs to one
 * IP address and port, and lasts only while its manager listens there. A client chooses the token
 * after it has connected, because a name such as `localhost` has several addresses.
 * python/quorate/client/_local_tokens.py has the same rules.
 */
import type { ClientRequest } from 'node:http';
import type { Socket } from 'node:net';
import { join } from 'node:path';
import { tryReadFile } from './try-read.ts';
import { findHome } from './user-directories.ts';

export const usesLocalTokens = process.platform !== 'linux';

/** Our clients leave the header `authorization` to the token that their user may have set. */
export const LOCAL_TOKEN_HEADER = 'x-quorate-local-token';

/**
 * Returns null if the user has no home directory. The path ignores the variables of XDG, because a
 * task's program does not inherit them, and must find the same file as the manager.
 */
export function locateLocalToken(ipAddress: string, port: number): string | null {
  const home = findHome();
  // Windows allows no colon in a file's name.
  const host = ipAddress.replace(/^::ffff:/, '').replaceAll(':', '_');
  return home === null ? null : join(home, '.quorate', 'tokens', `${host}-${port}`);
}

/** The token of the port to which the socket is connected, if a manager of this user has one. */
export function readLocalToken({ remoteAddress, remotePort = 0 }: Socket): string | undefined {
  if (!usesLocalTokens || remoteAddress === undefined) return undefined;

  const path = locateLocalToken(remoteAddress, remotePort);
  return path === null ? undefined : tryReadFile(path)?.match(/^\w+/)?.[0];
}

/** Ends a request once it is connected, and adds the local token if its server has one. */
export function endWithLocalToken(request: ClientRequest, body?: string | null): ClientRequest {
  if (!usesLocalTokens) return request.end(body);

  return request.once('socket', (socket) => {
    const end = (): void => void addLocalToken(request, socket).end(body);
    if (socket.connecting) socket.once('connect', end);
    else end();
  });
}

/** The socket must be connected. */
export function addLocalToken(request: ClientRequest, socket: Socket): ClientRequest {
  const token = readLocalToken(socket);
  return token === undefined ? request : request.setHeader(LOCAL_TOKEN_HEADER, token);
}
