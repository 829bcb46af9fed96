import { formatStore, parseStoreUrl, type StoreAddress } from '../model/backups/store.js';
import type { WallTime } from '../model/time.js';
import { QuorateError } from '../protocol/errors.js';

export type Action = 'list' | 'read' | 'write' | 'delete' | 'abort';

/** What the AWS SDK adds to an error for which the store has sent a response. */
interface SdkError extends Error {
  readonly code?: string;
  readonly $response?: {
    readonly statusCode: number;
    readonly headers: Readonly<Record<string, string | undefined>>;
  };
  /** The region that the store expects. */
  readonly Region?: string;
}

/** S3 rejects a signature whose time is further than this from the store's clock. */
const MAX_SKEW_MS = 900_000;
const MAX_QUOTED_CHARS = 300;

const misconfigured = (text: string) => new QuorateError('storeMisconfigured', text);
const denied = (text: string) => new QuorateError('storeAccessDenied', text);

/**
 * Turns an error of the SDK into an error that says which setting is wrong. The stores agree on few
 * error codes. For example, Garage answers AccessDenied where MinIO answers InvalidAccessKeyId.
 */
export function explainStoreError(
  error: SdkError,
  action: Action,
  address: StoreAddress,
  nowMs: WallTime,
): QuorateError {
  const { name, $response: response } = error;
  const store = formatStore(address);
  const [firstLine = ''] = (error.message || error.code || name).split('\n', 1);
  const message = firstLine.slice(0, MAX_QUOTED_CHARS);

  // OpenSSL says this when it reads a response of plain HTTP as a TLS record.
  if (response === undefined && /wrong version number|packet length too long/.test(message))
    return misconfigured(
      `${store} does not answer with TLS. If the store serves plain HTTP, begin its endpoint with http:// instead of https://`,
    );
  if (response === undefined || response.statusCode >= 500 || response.statusCode === 429)
    return new QuorateError(
      'storeUnreachable',
      `the request to ${store} failed (${message}). Check the endpoint, the network and the state of the store`,
    );

  const skewMs = nowMs - Date.parse(response.headers['date'] ?? '');
  const isDateRejected = /\bdate\b/i.test(message) && Math.abs(skewMs) > MAX_SKEW_MS;
  if (name === 'RequestTimeTooSkewed' || isDateRejected)
    return misconfigured(
      `a clock is wrong: this machine has ${new Date(nowMs).toUTCString()}, but ${store} has ${response.headers['date'] ?? 'another time'}. Correct the clock`,
    );

  if (name === 'AuthorizationHeaderMalformed' || name === 'PermanentRedirect') {
    const region = error.Region ?? response.headers['x-amz-bucket-region'];
    const advice =
      region && region !== address.region
        ? `Set the region to ${region}`
        : `The store says: ${message}`;
    return misconfigured(`the region ${address.region} is wrong for ${store}. ${advice}`);
  }
  if (name === 'NoSuchBucket' || name === 'InvalidBucketName')
    return misconfigured(
      `the bucket ${parseStoreUrl(address.to).bucket} does not exist at ${address.endpoint ?? 'AWS'}. Create the bucket, or correct its name`,
    );

  if (name === 'InvalidAccessKeyId' || /no such key:/i.test(message))
    return denied(`${store} does not know the access key. Check AWS_ACCESS_KEY_ID`);
  if (name === 'SignatureDoesNotMatch' || /invalid signature/i.test(message))
    return denied(
      `${store} has rejected the secret of the access key. Check AWS_SECRET_ACCESS_KEY`,
    );
  // Garage reports a full quota as AccessDenied.
  if (/\bquota (is reached|exceeded)/i.test(message))
    return misconfigured(
      `the quota of ${store} is used up (${message}). Raise the quota, or free some space with quorate backup delete`,
    );

  const request = action === 'abort' ? 'list and abort multipart uploads' : `${action} objects`;
  if (response.statusCode === 403 || response.statusCode === 401)
    return denied(
      `the access key may not ${request} in ${store} (${message}). Give the key that permission`,
    );
  return misconfigured(
    `${store} answered a request to ${request} with the status ${response.statusCode} (${message}). Check that the endpoint is the store's S3 API, and that the bucket has space`,
  );
}
