import type { Command } from '../../src/model/command.js';
import { submit } from '../unit/cluster/helpers.js';
import { add, array, putService } from '../unit/cluster/refusals/story.js';

const DAY_MS = 86_400_000;
const WAITING = { delay: 100 * DAY_MS, labels: { note: 'x'.repeat(200) } };
const QUOTA = { rateLimit: { max: 5, per: DAY_MS, burst: null } };

/** These requests leave other records if they come before the first cluster version than after it. */
export const EARLY_REQUESTS: readonly Command[] = [
  submit('early', WAITING),
  add(array('early-array', 3, WAITING)),
  { type: 'upsertQueue', name: 'early', settings: QUOTA, merge: false },
  putService('early-site', { replicas: 0, route: { host: 'early.example', port: 'http' } }),
];
