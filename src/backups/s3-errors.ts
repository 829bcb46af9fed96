import { formatStore, parseStoreUrl, type StoreAddress } from '../model/backups/store.ts';
import type { WallTime } from '../model/time.ts';
import { QuorateError } from '../protocol/errors.ts';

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
const WRONG_REGION_CODES = [
  'AuthorizationHeaderMalformed',
  'IllegalLocationConstraintException',
  'PermanentRedirect',
];

const misconfigured = (text: string) => new QuorateError('storeMisconfigured', text);
const denied = (text: string) => new QuorateError('storeAccessDenied', text);

export const isStoreBusy = ({ $response: response }: SdkError): boolean =>
  response !== undefined && (response.statusCode >= 500 || response.statusCode === 429);

/** The store's own words, such as `status 403 AccessDenied: Access Denied`. */
function quote({ name, $response: response }: SdkError, message: string): string {
  if (response === undefined) return message;
  // The SDK makes these words up if the response has no code or no message.
  const words = [name, message].filter((text) => !/^Unknown(Error)?$/.test(text));
  return `status ${response.statusCode} ${[...new Set(words)].join(': ')}`.trim();
}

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
  const quoted = quote(error, message);

  // OpenSSL says this when it reads a response of plain HTTP as a TLS record.
  if (response === undefined && /wrong version number|packet length too long/.test(message))
    return misconfigured(
      `${store} does not answer with TLS. If the store serves plain HTTP, begin its endpoint with http:// instead of https://`,
    );
  if (response === undefined || isStoreBusy(error))
    return new QuorateError(
      'storeUnreachable',
      `the request to ${store} failed (${quoted}). Check the endpoint, the network and the state of the store`,
    );

  const skewMs = nowMs - Date.parse(response.headers['date'] ?? '');
  const isSkewed = Math.abs(skewMs) > MAX_SKEW_MS;
  const clockAdvice = `a clock is wrong: this machine has ${new Date(nowMs).toUTCString()}, but ${store} has ${response.headers['date'] ?? 'another time'}. Correct the clock`;
  const withoutResource = message.replace(/arn:\S+/g, '');
  if (name === 'RequestTimeTooSkewed' || (isSkewed && /\bdate\b/i.test(withoutResource)))
    return misconfigured(clockAdvice);

  if (WRONG_REGION_CODES.includes(name)) {
    const region =
      error.Region ??
      response.headers['x-amz-bucket-region'] ??
      /^The (\w+(?:-\w+)+) location constraint/.exec(message)?.[1];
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
  if (response.statusCode === 401)
    return denied(
      `${store} does not accept the access key (${quoted}). Check AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and that the key has not expired`,
    );

  // Garage reports a full quota as AccessDenied, and Backblaze B2 does the same for its caps.
  if (name === 'QuotaExceeded' || /\b(quota is reached|(quota|cap) exceeded)/i.test(message))
    return misconfigured(
      `the quota of ${store} is used up (${quoted}). Raise the quota, or free some space with quorate backup delete`,
    );
  if (name === 'ObjectLockedByBucketPolicy')
    return denied(
      `a lock rule of ${store} protects the object (${quoted}). The object can be deleted or replaced only when its lock has ended, so keep backups for longer than the rule locks them`,
    );
  if (name === 'InvalidObjectState')
    return misconfigured(
      `${store} has moved the backup to an archive (${quoted}). Restore the object at the provider, and keep the bucket's lifecycle rules from archiving backups`,
    );

  const request = action === 'abort' ? 'list and abort multipart uploads' : `${action} objects`;
  if (response.statusCode === 403 && isSkewed)
    return misconfigured(`${store} has refused to ${request} (${quoted}), and ${clockAdvice}`);
  if (response.statusCode === 403)
    return denied(
      `the access key may not ${request} in ${store} (${quoted}). Give the key that permission`,
    );
  return misconfigured(
    `${store} has refused to ${request} (${quoted}). Check that the endpoint is the store's S3 API, and that the bucket has space`,
  );
}

/** Says why a store has refused a request to a presigned URL, given the response's body. */
export function describeRefusal(body: string): string {
  const code = /<Code>(\w+)</.exec(body)?.[1];
  // A message that repeated the URL's query would give away the signature.
  const message = /<Message>([^<?\n]+)/.exec(body)?.[1]?.slice(0, MAX_QUOTED_CHARS);
  return [code, message].filter(Boolean).join(': ');
}
