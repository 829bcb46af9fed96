/** The options for a service's updates and health checks, and the options shared with tasks. */
import { having, option } from './option.ts';
import { PROGRAM_ROWS, SERVICE_CONTAINER_ROWS } from './run.ts';
import { TASK_ROWS } from './task.ts';
import { adjust, boolean, duration, integer, map, object, sortedKeys, text } from './types.ts';

export const MAX_REPLICAS = 10_000;
const INSTANCES = integer(0, MAX_REPLICAS);
const CHECK_DURATION = duration({ min: '100ms', max: '1h' });
/** A header's name is a token, and its value is printable ASCII (RFC 9110, section 5). */
const HEADER_PATTERN = "^[A-Za-z0-9!#$%&'*+.^_`|~-]{1,128}$";
const HEADER_VALUE = text({ pattern: '^[\\x20-\\x7e]*$', maxLength: 4096 });

export const UPDATE_ROWS = {
  maxSurge: option(INSTANCES, {
    default: 1,
    description:
      'How many instances may exist in addition to `replicas` during an update. Instances on draining nodes do not count',
    defaultText:
      '1, or 0 if the service is exclusive, has a static port, or has a writable mount that is not shared',
  }),
  maxUnavailable: option(INSTANCES, {
    default: 0,
    description:
      'How far the number of available instances may fall below `replicas` during an update',
    defaultText: '0, or 1 if maxSurge is 0',
  }),
  minHealthyTime: option(duration({ max: '1h' }), {
    default: '10s',
    description: 'How long a new instance must be healthy before it counts as available',
  }),
  healthyDeadline: option(CHECK_DURATION, {
    default: '1m',
    description: 'How long an instance may take to become healthy, or to recover',
  }),
  progressDeadline: option(duration({ min: '1s', max: '1d' }), {
    default: '5m',
    description: 'An update is rolled back when it has waited this long without progress',
  }),
  maxFailures: option(INSTANCES, {
    default: 1,
    description: 'An update is rolled back when more than this many of its instances have failed',
  }),
  probation: option(boolean, {
    default: true,
    description:
      'Whether an update of workers is rolled back if tasks keep failing on the new version while they succeed on the old version',
  }),
  warmUp: option(duration({ max: '1h' }), {
    default: '30s',
    description:
      'How long after its first failure a handler of a new version may keep failing before probation can roll the update back',
  }),
};

export const CHECK_ROWS = {
  interval: option(CHECK_DURATION, { default: '5s', description: 'The time between checks' }),
  timeout: option(CHECK_DURATION, { default: '2s', description: 'How long one check may take' }),
  failureThreshold: option(integer(1, 100), {
    default: 3,
    description: 'How many failures in a row make an instance unhealthy',
  }),
  headers: option(adjust(map(HEADER_PATTERN, HEADER_VALUE, 32), sortedKeys), {
    default: {},
    description: 'The headers of an http check, such as Host',
  }),
};

export const BEFORE_ROLLOUT_ROWS = {
  timeout: option(duration({ min: '1s', max: '7d' }), {
    default: '1h',
    description: 'How long the task may run',
  }),
};

export const SERVICE_ROWS = {
  beforeRollout: option(object(BEFORE_ROLLOUT_ROWS), {
    default: {},
    description: 'A task that must succeed before a new version starts, such as a migration',
  }),
  update: option(object(UPDATE_ROWS), {
    default: {},
    description: 'How instances are replaced during an update',
  }),
  healthCheck: option(object(CHECK_ROWS), {
    default: {},
    description:
      "How to check that an instance is healthy. Give one of http, tcp, command and disable. By default, the image's HEALTHCHECK is used. Without one, a service that has a port gets a tcp check",
  }),
  // Traefik polls every 5 s by default, and applies a change within 2 s.
  shutdownDelay: option(duration({ max: '1h' }), {
    default: '10s',
    description:
      'How long to wait between removing an instance from the endpoints and sending it the stop signal',
    defaultText: '10s if the service has ports and is not exclusive, and otherwise 0',
  }),
};

/** The options of a task, of a program and of either kind of run that a service accepts. */
export const INSTANCE_ROWS = {
  ...having(TASK_ROWS, 'service'),
  // A server needs time to finish its requests, and a worker needs time to finish its tasks.
  // Kubernetes has the same default.
  stopTimeout: { ...TASK_ROWS.stopTimeout, default: 30_000 },
};
export const INSTANCE_PROGRAM_ROWS = having(PROGRAM_ROWS, 'service');
export const INSTANCE_RUN_ROWS = { ...INSTANCE_PROGRAM_ROWS, ...SERVICE_CONTAINER_ROWS };
