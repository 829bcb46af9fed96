/** Reads the token of a command, and writes new tokens into files. */
import { closeSync, existsSync, openSync, rmSync, writeSync } from 'node:fs';
import { Option } from 'commander';
import type { Redirect } from '../client/transport/pool.ts';
import { type NamedFlags, nameOf } from '../protocol/flag-names.ts';
import { needsTls, parseToken } from '../protocol/token.ts';
import { readTextFile } from '../shared/text-file.ts';
import { UsageError } from './exit.ts';

export interface Credentials {
  readonly token?: string;
  /** Returns why the token must not go to the server that is now at this address, or null. */
  readonly checkServer?: (address: string) => string | null;
  /** Set if the managers are reached through the tunnel of a login. */
  readonly redirect?: Redirect;
}

/**
 * The flag --token-file. No flag takes the token itself, because other users can see the arguments
 * of a process.
 */
export const tokenFileOption = (): Option =>
  new Option(
    '--token-file <file>',
    'the file with your token, if the managers require a token. You can also put the token itself into QUORATE_TOKEN',
  ).env('QUORATE_TOKEN_FILE');

/**
 * Reads the token from the file, or else from QUORATE_TOKEN. If the text is not a token, throws a
 * UsageError that does not quote the text, because the text could be a secret.
 */
export function readCredentials(file: string | undefined, flags: NamedFlags = {}): Credentials {
  const flag = nameOf(flags, '--token-file');
  const text = file === undefined ? process.env['QUORATE_TOKEN'] : read(file, flag);
  const token = text?.trim() ?? '';
  if (token === '' && file === undefined) return {};
  if (parseToken(token) !== null) return { token };

  const source = file === undefined ? 'QUORATE_TOKEN' : `${flag} ${file}`;
  throw new UsageError(
    `${source}: this is not a token; a token is a line that begins with quorate_`,
  );
}

/**
 * Like `readCredentials`, for a process whose data directory shows no membership. The token's file
 * is often deleted after the join, so if the file is missing, the data may be what is really
 * missing.
 */
export function readJoinCredentials(file: string | undefined, flags: NamedFlags): Credentials {
  try {
    return readCredentials(file, flags);
  } catch (error) {
    // A token that was given in place of the file's name has its own error.
    const isFileMissing = file !== undefined && !existsSync(file) && parseToken(file) === null;
    if (!isFileMissing) throw error;
    throw new UsageError(
      `${(error as Error).message}. The token is needed because the data directory belongs to no cluster. If this machine has joined before: is the disk mounted?`,
    );
  }
}

function read(file: string, flag: string): string {
  if (parseToken(file) !== null)
    throw new UsageError(`${flag}: expected the name of a file, got the token itself`);
  try {
    return readTextFile(file);
  } catch (error) {
    throw new UsageError(`${flag} ${file}: cannot be read (${(error as Error).message})`);
  }
}

/** Returns the base URL of a HOST:PORT, with https if the token names a CA. */
export const baseUrlFor =
  ({ token }: Credentials) =>
  (address: string): string =>
    `${needsTls(token) ? 'https' : 'http'}://${address}`;

/**
 * Creates a file for a token, which only its owner can read. Call this before the token is made,
 * because a token that cannot be written would be lost. Throws a UsageError if the file exists.
 */
export function createTokenFile(path: string): { write(token: string): void; drop(): void } {
  const file = openNew(path);
  return {
    write(token) {
      writeSync(file, `${token}\n`);
      closeSync(file);
    },
    drop() {
      closeSync(file);
      rmSync(path, { force: true });
    },
  };
}

function openNew(path: string): number {
  try {
    return openSync(path, 'wx', 0o600);
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    if (code === 'EEXIST')
      throw new UsageError(
        `${path} exists already, and may have a secret that is in use: choose another name, or remove it first`,
      );
    if (code === 'ENOENT') throw new UsageError(`${path}: there is no such directory`);
    throw error;
  }
}

export const systemCaOption = (): Option =>
  new Option(
    '--system-ca',
    "verify the server with the system's CAs instead of the cluster's own CA when this token is used. Use this behind a proxy that terminates TLS",
  );

export const outOption = (): Option =>
  new Option(
    '--out <file>',
    'write the token into this file, which only you can read, instead of printing it',
  );
