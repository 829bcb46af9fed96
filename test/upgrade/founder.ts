/**
 * Runs the command line of the previous release, and changes how a new log begins. The variable
 * FOUNDING selects one of the beginnings that a real cluster of that release can have.
 */
import { join } from 'node:path';
import type { Proposals } from '../../src/manager/replica/proposals.js';
import type { Command } from '../../src/model/command.js';
import { EARLY_REQUESTS } from './early-requests.js';
import { BUILDS } from './machine.js';

const BEGINNINGS = {
  /** Requests have been waiting for the first leader. */
  earlyRequests: (raise: Command): Command[] => [...EARLY_REQUESTS, raise],
  /** The cluster begins at the version of 0.8.0, and must be upgraded. */
  oldVersion: (): Command[] => [{ type: 'setVersion', number: 5, release: '0.8.0' }],
};
export type Founding = keyof typeof BEGINNINGS;

const importOld = (path: string) => import(join(BUILDS.old, 'dist/src', path));
const begin = BEGINNINGS[process.env['FOUNDING'] as Founding];

const prototype: Proposals = (await importOld('manager/replica/proposals.js')).Proposals.prototype;
const { add } = prototype;
prototype.add = function (commands, bytes, kind, nowMs) {
  const [first] = commands;
  const isFirstVersion = first?.type === 'setVersion' && kind === 'internal';
  return add.call(this, isFirstVersion ? begin(first) : commands, bytes, kind, nowMs);
};

await importOld('cli/main.js');
