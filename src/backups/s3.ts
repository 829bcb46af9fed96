import {
  AbortMultipartUploadCommand,
  CompleteMultipartUploadCommand,
  CreateMultipartUploadCommand,
  DeleteObjectCommand,
  GetObjectCommand,
  HeadObjectCommand,
  ListMultipartUploadsCommand,
  ListObjectsV2Command,
  PutObjectCommand,
  S3Client,
  type S3ClientConfig,
  UploadPartCommand,
} from '@aws-sdk/client-s3';
import { getSignedUrl } from '@aws-sdk/s3-request-presigner';
import {
  formatStore,
  parseStoreUrl,
  type StoreAddress,
  type StoreCredentials,
} from '../model/backups/store.js';
import { QuorateError } from '../protocol/errors.js';
import { systemClock } from '../shared/clock.js';
import type { ObjectStore, Part, StoredObject, StoreOptions } from './object-store.js';
import { type Action, explainStoreError } from './s3-errors.js';

const CONNECT_TIMEOUT_MS = 10_000;
/** A request fails when its connection has carried nothing for this long. */
const IDLE_TIMEOUT_MS = 60_000;
/** A request also fails if it trickles for this long without a response. */
const RESPONSE_TIMEOUT_MS = 600_000;
/** A request with a presigned URL must begin within this time. */
const URL_SECONDS = 900;

/** A bucket of AWS S3, or of a store with the same API. */
export class S3Store implements ObjectStore {
  readonly name: string;
  readonly #address: StoreAddress;
  readonly #bucket: string;
  readonly #prefix: string;
  readonly #options: StoreOptions;
  readonly #sendOptions: { abortSignal?: AbortSignal };
  readonly #client: S3Client;

  constructor(address: StoreAddress, credentials: StoreCredentials, options: StoreOptions) {
    const { endpoint, region } = address;
    const { bucket, prefix } = parseStoreUrl(address.to);
    this.name = formatStore(address);
    this.#address = address;
    this.#bucket = bucket;
    this.#prefix = prefix;
    this.#options = options;
    this.#sendOptions = options.signal === undefined ? {} : { abortSignal: options.signal };

    this.#client = createClient({
      region,
      // Copied, because the SDK adds fields, and the caller's object may be in the cluster's state.
      credentials: { ...credentials },
      // Self-hosted stores seldom have a DNS name for each bucket.
      ...(endpoint !== null && { endpoint, forcePathStyle: true }),
      // The variables and the ~/.aws of a manager's machine must not send backups elsewhere.
      ignoreConfiguredEndpointUrls: true,
      useDualstackEndpoint: false,
      useFipsEndpoint: false,
      defaultsMode: 'standard',
      // Some stores reject or ignore the SDK's newer checksums, but all of them check Content-MD5.
      requestChecksumCalculation: 'WHEN_REQUIRED',
      responseChecksumValidation: 'WHEN_REQUIRED',
      expectContinueHeader: false,
      maxAttempts: options.maxAttempts ?? 3,
      requestHandler: {
        connectionTimeout: CONNECT_TIMEOUT_MS,
        socketTimeout: IDLE_TIMEOUT_MS,
        requestTimeout: RESPONSE_TIMEOUT_MS,
        throwOnRequestTimeout: true,
      },
    });
  }

  async *list(prefix: string): AsyncIterable<StoredObject> {
    let token: string | undefined;
    do {
      const command = new ListObjectsV2Command({
        Bucket: this.#bucket,
        Prefix: this.#prefix + prefix,
        ContinuationToken: token,
      });
      const page = await this.#call('list', () => this.#client.send(command, this.#sendOptions));
      for (const { Key = '', Size = 0 } of page.Contents ?? [])
        yield { key: Key.slice(this.#prefix.length), bytes: Size };
      token = page.IsTruncated === true ? page.NextContinuationToken : undefined;
    } while (token !== undefined);
  }

  async get(key: string): Promise<AsyncIterable<Uint8Array> | null> {
    const command = new GetObjectCommand(this.#locate(key));
    const response = await this.#call('read', () =>
      this.#client.send(command, this.#sendOptions).catch(ignore('NoSuchKey')),
    );
    return response && this.#readBody(response.Body as AsyncIterable<Uint8Array>);
  }

  async put(key: string, { bytes, md5 }: Part): Promise<void> {
    const command = new PutObjectCommand({ ...this.#locate(key), Body: bytes, ContentMD5: md5 });
    await this.#call('write', () => this.#client.send(command, this.#sendOptions));
  }

  async delete(key: string): Promise<void> {
    const command = new DeleteObjectCommand(this.#locate(key));
    await this.#call('delete', () =>
      this.#client.send(command, this.#sendOptions).catch(ignore('NoSuchKey')),
    );
  }

  async createUpload(key: string): Promise<string> {
    const command = new CreateMultipartUploadCommand(this.#locate(key));
    const { UploadId = '' } = await this.#call('write', () =>
      this.#client.send(command, this.#sendOptions),
    );
    return UploadId;
  }

  async uploadPart(key: string, uploadId: string, number: number, part: Part): Promise<string> {
    const command = new UploadPartCommand({
      ...this.#locate(key),
      UploadId: uploadId,
      PartNumber: number,
      Body: part.bytes,
      ContentMD5: part.md5,
    });
    const { ETag = '' } = await this.#call('write', () =>
      this.#client.send(command, this.#sendOptions),
    );
    return ETag;
  }

  async completeUpload(
    key: string,
    uploadId: string,
    etags: readonly string[],
    bytes: number,
  ): Promise<void> {
    const command = new CompleteMultipartUploadCommand({
      ...this.#locate(key),
      UploadId: uploadId,
      MultipartUpload: { Parts: etags.map((ETag, index) => ({ ETag, PartNumber: index + 1 })) },
    });

    await this.#call('write', async () => {
      // If the first answer was lost, most stores answer the retry with 404, although the object
      // exists. So only the object itself says whether the upload has succeeded.
      await this.#client.send(command, this.#sendOptions).catch(ignore('NoSuchUpload'));
      const head = new HeadObjectCommand(this.#locate(key));
      const found = await this.#client.send(head, this.#sendOptions).catch(ignore('NotFound'));
      if (found?.ContentLength !== bytes)
        throw new Error(
          `it has ${found?.ContentLength ?? 0} of the ${bytes} bytes that were uploaded`,
        );
    });
  }

  async abortUploads(key: string): Promise<void> {
    const { Bucket, Key } = this.#locate(key);
    await this.#call('abort', async () => {
      // MinIO finds an upload only if the prefix is the upload's whole key.
      const list = new ListMultipartUploadsCommand({ Bucket, Prefix: Key });
      const { Uploads = [] } = await this.#client.send(list, this.#sendOptions);
      for (const { UploadId } of Uploads.filter((upload) => upload.Key === Key)) {
        const abort = new AbortMultipartUploadCommand({ Bucket, Key, UploadId });
        await this.#client.send(abort, this.#sendOptions).catch(ignore('NoSuchUpload'));
      }
    });
  }

  signPart(key: string, uploadId: string, number: number, md5: string): Promise<string> {
    const command = new UploadPartCommand({
      ...this.#locate(key),
      UploadId: uploadId,
      PartNumber: number,
      ContentMD5: md5,
    });
    return this.#call('write', () =>
      getSignedUrl(this.#client, command, { expiresIn: URL_SECONDS }),
    );
  }

  signDownload(key: string): Promise<string> {
    const command = new GetObjectCommand(this.#locate(key));
    return this.#call('read', () =>
      getSignedUrl(this.#client, command, { expiresIn: URL_SECONDS }),
    );
  }

  close(): void {
    this.#client.destroy();
  }

  #locate(key: string): { readonly Bucket: string; readonly Key: string } {
    return { Bucket: this.#bucket, Key: this.#prefix + key };
  }

  async #call<Result>(action: Action, send: () => Promise<Result>): Promise<Result> {
    const changesBucket = action !== 'list' && action !== 'read';
    if (changesBucket && this.#options.readOnly === true)
      throw new QuorateError(
        'storeAccessDenied',
        `this cluster is an independent copy of the cluster whose backups are in ${this.name}, so it never changes that store. To back up the copy, give it a store with another prefix`,
      );
    try {
      return await send();
    } catch (error) {
      throw this.#explain(action, error);
    }
  }

  async *#readBody(body: AsyncIterable<Uint8Array>): AsyncIterable<Uint8Array> {
    try {
      yield* body;
    } catch (error) {
      throw this.#explain('read', error);
    }
  }

  #explain(action: Action, error: unknown): unknown {
    const { signal } = this.#options;
    if (signal?.aborted === true) return signal.reason;
    return explainStoreError(error as Error, action, this.#address, systemClock.wallMs());
  }
}

/**
 * On Node.js 20, the SDK warns that its future releases will need a newer Node.js. Our users cannot
 * act on that, because the SDK is bundled. Only a variable turns the warning off.
 */
function createClient(config: S3ClientConfig): S3Client {
  const variable = 'AWS_SDK_JS_NODE_VERSION_SUPPORT_WARNING_DISABLED';
  const wasSet = variable in process.env;
  process.env[variable] ??= 'true';
  try {
    return new S3Client(config);
  } finally {
    if (!wasSet) delete process.env[variable];
  }
}

/** Returns a handler for `catch` that turns the S3 error with this name into null. */
const ignore =
  (name: string) =>
  (error: Error): null => {
    if (error.name !== name) throw error;
    return null;
  };
