import type { X509Certificate } from 'node:crypto';
import type { Clock } from '../../shared/clock.ts';

/** Whether this OpenSSL error code means that a certificate has expired or is not valid yet. */
export const isTimeError = (code: string): boolean =>
  code === 'CERT_HAS_EXPIRED' || code === 'CERT_NOT_YET_VALID';

/** Gives both times, because a wrong clock looks like an expired certificate. */
export const formatValidityError = (
  subject: string,
  { validFrom, validTo }: Pick<X509Certificate, 'validFrom' | 'validTo'>,
  clock: Pick<Clock, 'wallMs'>,
): string =>
  `${subject} is valid from ${validFrom} to ${validTo}, but here it is ${new Date(clock.wallMs()).toUTCString()}: renew it, or correct the clock that is wrong`;
