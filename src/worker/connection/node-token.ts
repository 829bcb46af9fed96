import { replaceFileSync } from '../../../storage/files.ts';
import { createHttpTransport } from '../../client/transport/http-call.ts';
import { type ErrorCode, fromProblem } from '../../protocol/errors.ts';
import { nodeHeader, parseToken, SECRET_LENGTH } from '../../protocol/token.ts';
import { randomString, systemRandom } from '../../shared/random.ts';
import { tryParseObject, tryReadFile } from '../../shared/try-read.ts';
import type { WorkerCredentials } from './keys.ts';
import { describeRefusal, isRefusal, type Warn } from './token-rotation.ts';

const REQUEST_TIMEOUT_MS = 5000;

interface StoredSecret {
  readonly owner: string;
  readonly secret: string;
  /** The id of the join token that has registered the secret. Release 0.13.0 did not store it. */
  readonly tokenId?: string | undefined;
}

const createSecret = (): string => randomString(systemRandom, SECRET_LENGTH);

/**
 * The credential of a worker that reaches the managers through a proxy that terminates TLS. A
 * client certificate cannot pass such a proxy. Instead, the worker generates a secret for its node,
 * and uses its join token to register that secret with the cluster.
 */
export class NodeToken {
  readonly #credentials: WorkerCredentials;
  /** The cluster and the node for which a stored secret is valid. */
  readonly #owner: string;
  readonly #tokenId: string | undefined;
  readonly #warn: Warn;
  #secret: string;
  /** The secret of the worker's previous token, until `#secret` has replaced it. */
  #previous: StoredSecret | null;
  /** Resolves when the cluster knows the secret. null if it has to be registered. */
  #claim: Promise<void> | null;

  constructor(credentials: WorkerCredentials, warn: Warn) {
    const token = parseToken(credentials.token ?? '');
    this.#credentials = credentials;
    this.#owner = `${token?.cluster}/${credentials.nodeId}`;
    this.#tokenId = token?.id;
    this.#warn = warn;

    const stored = this.#read();
    const isCurrent = stored !== null && stored.tokenId === this.#tokenId;
    this.#secret = isCurrent ? stored.secret : createSecret();
    this.#previous = isCurrent ? null : stored;
    this.#claim = isCurrent ? Promise.resolve() : null;
  }

  /** Returns the authorization header. Rejects if the node cannot be claimed. */
  async authorize(address: string): Promise<string> {
    this.#claim ??= this.#claimNode(address).catch((error: unknown) => {
      this.#claim = null;
      throw error;
    });
    await this.#claim;
    return this.#header;
  }

  /** Records a rejected connection. If the secret was revoked, the retry joins again. */
  onRejected(authorization: string, code: ErrorCode): void {
    if (code !== 'certificateRevoked' || authorization !== this.#header) return;
    this.#secret = createSecret();
    this.#claim = null;
  }

  get #header(): string {
    return nodeHeader(this.#credentials.nodeId, this.#secret);
  }

  async #claimNode(address: string): Promise<void> {
    const previous = this.#previous;
    if (previous === null) return this.#register(address);

    try {
      await this.#register(address, { previousSecret: previous.secret });
    } catch (error) {
      if (!isRefusal(error)) throw error;
      this.#secret = previous.secret;
      // Without a stored id, the token is probably not new at all.
      if (previous.tokenId !== undefined) this.#warn(describeRefusal(error));
    }
    this.#previous = null;
  }

  async #register(address: string, proof: { previousSecret?: string } = {}): Promise<void> {
    const { token, nodeId, file } = this.#credentials;
    const secret = this.#secret;
    const transport = createHttpTransport({ token: token ?? '' });
    const input = { params: {}, query: {}, body: { nodeId, secret, ...proof } };
    const result = await transport.call(address, 'createNodeToken', input, {
      timeoutMs: REQUEST_TIMEOUT_MS,
    });
    await transport.close();

    if (result.kind === 'rejected') throw fromProblem(result.problem);
    if (result.kind === 'unreachable')
      throw result.permanent ? fromProblem(result.permanent) : new Error(result.reason);

    const stored: StoredSecret = { owner: this.#owner, secret, tokenId: this.#tokenId };
    if (file !== null) replaceFileSync(file, `${JSON.stringify(stored)}\n`, 0o600);
  }

  /** Returns null if the file is missing, damaged, or for another node or cluster. */
  #read(): StoredSecret | null {
    const text = tryReadFile(this.#credentials.file ?? '');
    const { owner, secret, tokenId } = tryParseObject<StoredSecret>(text) ?? {};
    const isValid = owner === this.#owner && secret !== undefined && /^[a-z0-9]+$/.test(secret);
    return isValid ? { owner, secret, tokenId } : null;
  }
}
