/**
 * Runs the command line of the previous release, and begins a new log with requests, as if those
 * requests had been waiting for the first leader.
 */
import { join } from 'node:path';
import type { Proposals } from '../../src/manager/replica/proposals.js';
import { EARLY_REQUESTS } from './early-requests.js';
import { BUILDS } from './machine.js';

const importOld = (path: string) => import(join(BUILDS.old, 'dist/src', path));

const prototype: Proposals = (await importOld('manager/replica/proposals.js')).Proposals.prototype;
const { add } = prototype;
prototype.add = function (commands, bytes, kind, nowMs) {
  const [first] = commands;
  const isFirstVersion = first?.type === 'setVersion' && kind === 'internal';
  return add.call(this, isFirstVersion ? [...EARLY_REQUESTS, first] : commands, bytes, kind, nowMs);
};

await importOld('cli/main.js');
