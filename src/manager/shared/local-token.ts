/** The manager's side of a port's local token, which shared/local-tokens.ts describes. */
import { hash, timingSafeEqual } from 'node:crypto';
import { mkdirSync, rmSync } from 'node:fs';
import type { IncomingHttpHeaders } from 'node:http';
import type { AddressInfo, Socket } from 'node:net';
import { dirname } from 'node:path';
import { replaceFileSync } from '../../../storage/files.ts';
import { createRandomName } from '../../../system/platform.ts';
import { QuorateError } from '../../protocol/errors.ts';
import type { Clock } from '../../shared/clock.ts';
import { LOCAL_TOKEN_HEADER, locateLocalToken } from '../../shared/local-tokens.ts';
import { tryReadFile } from '../../shared/try-read.ts';
import { ConfigError } from './config.ts';

/**
 * The file is written only once the port is ours, so the first callers may have looked too early.
 * For this long, a refusal tells them to try again.
 */
const STARTING_MS = 1000;

const digest = (text: string): Buffer => hash('sha256', text, 'buffer');

export class LocalToken {
  readonly #token = createRandomName(32);
  readonly #isRequired: () => boolean;
  readonly #clock: Clock;
  readonly #files: string[] = [];
  #publishedAt = Number.POSITIVE_INFINITY;

  /** `isRequired` returns false during an upgrade, while callers of the old release send no token. */
  constructor(isRequired: () => boolean, clock: Clock) {
    this.#isRequired = isRequired;
    this.#clock = clock;
  }

  /** Writes a file for each address on which the port listens. Throws a ConfigError if it cannot. */
  publish(addresses: readonly Pick<AddressInfo, 'address' | 'port'>[]): void {
    try {
      for (const { address, port } of addresses) {
        const file = locateLocalToken(address, port);
        if (file === null) throw new Error('this user has no home directory');
        mkdirSync(dirname(file), { recursive: true, mode: 0o700 });
        replaceFileSync(file, `${this.#token}\n`, 0o600);
        this.#files.push(file);
      }
    } catch (error) {
      throw new ConfigError(
        `the token that keeps other users out cannot be stored (${(error as Error).message}): set HOME to a writable directory, or add --insecure to trust every user of this machine`,
      );
    }
    this.#publishedAt = this.#clock.nowMs();
  }

  /** Removes the files after the port has closed, unless another manager has replaced them. */
  withdraw(): void {
    for (const file of this.#files) {
      if (tryReadFile(file)?.trim() === this.#token) rmSync(file, { force: true });
    }
  }

  accepts(token: string | undefined): boolean {
    return !this.#isRequired() || timingSafeEqual(digest(token ?? ''), digest(this.#token));
  }

  /** Each request is checked, because a proxy can send those of several users on one connection. */
  knows(): boolean {
    return !this.#isRequired();
  }

  /** Rejects with a QuorateError unless the request has the token. */
  async admit(_socket: Socket, headers: IncomingHttpHeaders): Promise<void> {
    const bearerToken = /^Bearer (\S+)$/i.exec(headers.authorization ?? '')?.[1];
    if (this.accepts(headers[LOCAL_TOKEN_HEADER]?.toString()) || this.accepts(bearerToken)) return;

    const detail = `this manager serves only its own user, whose clients read the token in ${this.#files[0] ?? '~/.quorate/tokens'} if they have release 0.15.0 or later. With curl, send that token as authorization: Bearer TOKEN. For a browser, run quorate dashboard. To admit other users, start the managers with --tokens, or with --insecure to trust every user`;
    const isStarting = this.#clock.nowMs() - this.#publishedAt < STARTING_MS;
    throw isStarting
      ? new QuorateError('overloaded', detail, STARTING_MS)
      : new QuorateError('permissionDenied', detail);
  }
}
