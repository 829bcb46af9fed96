import { replaceFileSync } from '../../../storage/files.js';
import { createHttpTransport } from '../../client/transport/http-call.js';
import { type ErrorCode, fromProblem } from '../../protocol/errors.js';
import { nodeHeader, parseToken, SECRET_LENGTH } from '../../protocol/token.js';
import { randomString, systemRandom } from '../../shared/random.js';
import { tryParseObject, tryReadFile } from '../../shared/try-read.js';
import type { WorkerCredentials } from './keys.js';

const REQUEST_TIMEOUT_MS = 5000;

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
  #secret: string;
  /** Resolves when the cluster knows the secret. null if it has to be registered. */
  #claim: Promise<void> | null;

  constructor(credentials: WorkerCredentials) {
    this.#credentials = credentials;
    this.#owner = `${parseToken(credentials.token ?? '')?.cluster}/${credentials.nodeId}`;
    const stored = this.#read();
    this.#secret = stored ?? createSecret();
    this.#claim = stored === null ? null : Promise.resolve();
  }

  /** Returns the authorization header. Rejects if the node cannot be claimed. */
  async authorize(address: string): Promise<string> {
    this.#claim ??= this.#register(address).catch((error: unknown) => {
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

  async #register(address: string): Promise<void> {
    const { token, nodeId, file } = this.#credentials;
    const secret = this.#secret;
    const transport = createHttpTransport({ token: token ?? '' });
    const input = { params: {}, query: {}, body: { nodeId, secret } };
    const result = await transport.call(address, 'createNodeToken', input, {
      timeoutMs: REQUEST_TIMEOUT_MS,
    });
    await transport.close();

    if (result.kind === 'rejected') throw fromProblem(result.problem);
    if (result.kind === 'unreachable')
      throw result.permanent ? fromProblem(result.permanent) : new Error(result.reason);
    if (file !== null)
      replaceFileSync(file, `${JSON.stringify({ owner: this.#owner, secret })}\n`, 0o600);
  }

  /** Returns null if the file is missing, damaged, or for another node or cluster. */
  #read(): string | null {
    const text = tryReadFile(this.#credentials.file ?? '');
    const { owner, secret } = tryParseObject<{ owner: string; secret: string }>(text) ?? {};
    return owner === this.#owner && secret && /^[a-z0-9]+$/.test(secret) ? secret : null;
  }
}
