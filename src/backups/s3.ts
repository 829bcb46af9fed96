import {
  AbortMultipartUploadCommand,
  CompleteMultipartUploadCommand,
  CreateMultipartUploadCommand,
  DeleteObjectCommand,
  GetBucketLifecycleConfigurationCommand,
  GetBucketVersioningCommand,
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
} from '../model/backups/store.ts';
import { QuorateError } from '../protocol/errors.ts';
import { pause, systemClock } from '../shared/clock.ts';
import {
  type ObjectStore,
  OUTAGE_PAUSES_MS,
  type Part,
  type StoredObject,
  type StoreOptions,
} from './object-store.ts';
import { type Action, explainStoreError, isStoreBusy } from './s3-errors.ts';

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
  /** Completes uploads. A store may be silent for minutes while it joins the parts. */
  readonly #patientClient: S3Client;

  constructor(address: StoreAddress, credentials: StoreCredentials, options: StoreOptions) {
    const { endpoint, region } = address;
    const { bucket, prefix } = parseStoreUrl(address.to);
    this.name = formatStore(address);
    this.#address = address;
    this.#bucket = bucket;
    this.#prefix = prefix;
    this.#options = options;
    this.#sendOptions = options.signal === undefined ? {} : { abortSignal: options.signal };

    const config: S3ClientConfig = {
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
    };
    this.#client = createClient(config, IDLE_TIMEOUT_MS);
    this.#patientClient = createClient(config, RESPONSE_TIMEOUT_MS);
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

  async probeDeletion(key: string): Promise<{ readonly keepsData: boolean }> {
    const command = new DeleteObjectCommand(this.#locate(key));
    const { DeleteMarker, VersionId } = await this.#call('delete', () =>
      this.#client.send(command, this.#sendOptions),
    );

    // The marker needs no further permission. Its version is `null` if versioning is suspended.
    const isHidden = DeleteMarker === true && VersionId !== 'null';
    const isVersioned = isHidden || (await this.#reportsVersioning());
    return { keepsData: isVersioned && !(await this.#expiresOldVersions()) };
  }

  /** False also if the store does not say, or if the access key may not ask. */
  async #reportsVersioning(): Promise<boolean> {
    const command = new GetBucketVersioningCommand({ Bucket: this.#bucket });
    const response = await this.#client.send(command, this.#sendOptions).catch(() => null);
    return response?.Status === 'Enabled';
  }

  /** False also if the store does not say, or if the access key may not ask. */
  async #expiresOldVersions(): Promise<boolean> {
    const command = new GetBucketLifecycleConfigurationCommand({ Bucket: this.#bucket });
    const response = await this.#client.send(command, this.#sendOptions).catch(() => null);
    return (response?.Rules ?? []).some(
      ({ Status, NoncurrentVersionExpiration: expiration, Filter, Prefix }) => {
        const selectsByPrefixOnly = Object.keys(Filter ?? {}).every((name) => name === 'Prefix');
        const coversBackups =
          selectsByPrefixOnly && this.#prefix.startsWith(Filter?.Prefix ?? Prefix ?? '');
        // Each backup has only one version, so a rule that keeps the newest versions removes none.
        const removesAll = expiration !== undefined && !expiration.NewerNoncurrentVersions;
        return Status === 'Enabled' && coversBackups && removesAll;
      },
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
      await this.#patientClient.send(command, this.#sendOptions).catch(ignore('NoSuchUpload'));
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
    this.#patientClient.destroy();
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

    const pausesMs = this.#options.outlastsOutages === true ? OUTAGE_PAUSES_MS : [];
    for (let failures = 0; ; failures++) {
      try {
        return await send();
      } catch (error) {
        const pauseMs = pausesMs[failures];
        if (pauseMs === undefined || !isStoreBusy(error as Error))
          throw this.#explain(action, error);
        await pause(systemClock, pauseMs, this.#options.signal);
      }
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

function createClient(config: S3ClientConfig, idleTimeoutMs: number): S3Client {
  const requestHandler = {
    connectionTimeout: CONNECT_TIMEOUT_MS,
    socketTimeout: idleTimeoutMs,
    requestTimeout: RESPONSE_TIMEOUT_MS,
    throwOnRequestTimeout: true,
  };
  return new S3Client({ ...config, requestHandler });
}

/** Returns a handler for `catch` that turns the S3 error with this name into null. */
const ignore =
  (name: string) =>
  (error: Error): null => {
    if (error.name !== name) throw error;
    return null;
  };
