import { MAX_LEASE_DURATION_MS } from '../model/lease.js';

export * from '../model/durations.js';

/** The maximum of each duration in a request. */
export const MAX_DURATIONS = {
  'backoff.delay': '1d',
  'backoff.maxDelay': '60d',
  'rateLimit.per': '31d',
  'run.childTimeout': '1h',
  'run.pullTimeout': '1d',
  'unique.ttl': '36500d',
  deadline: '365d',
  delay: '36500d',
  every: '36500d',
  leaseDuration: `${MAX_LEASE_DURATION_MS / 60_000}m`,
  logRetention: '36500d',
  olderThan: '36500d',
  startWithin: '365d',
  retention: '36500d',
  service: '1h',
  stopTimeout: '1h',
  timeout: '365d',
  ttl: '36500d',
  wait: '60s',
};
export type DurationField = keyof typeof MAX_DURATIONS;
