/** The user's sagas. This file is copied to each machine, beside the installed package. */
import { appendFileSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import type { HandlerContext } from '../../../src/protocol/handlers.ts';

/** One line of the file `saga-effects`: the body of a step or an `undo` has run. */
export interface SagaEffect {
  readonly taskId: string;
  readonly epoch: number;
  readonly name: string;
  /** The release of the worker, such as 0.13.0. */
  readonly version: string;
}

export interface Trip {
  /** The trip waits here before it books the boat. */
  readonly wait?: 'sleep' | 'signal';
  readonly fails?: boolean;
  /** What happens to the `undo` of the hotel on the release `first`. */
  readonly obstacle?: 'hang' | 'outage' | 'bug';
  readonly first?: string;
}

const PACKAGE = join(import.meta.dirname, 'quorate');
const { version } = JSON.parse(readFileSync(join(PACKAGE, 'package.json'), 'utf8'));
const { NonRetryableError } = await import(join(PACKAGE, 'dist/lib/index.js'));

function record({ taskId, epoch }: HandlerContext, name: string): string {
  const effect: SagaEffect = { taskId, epoch, name, version };
  appendFileSync(join(import.meta.dirname, '../saga-effects'), `${JSON.stringify(effect)}\n`);
  return name;
}

/** The `undo` records the step's value, so a value that is lost between two releases will show. */
const book = (context: HandlerContext, name: string, options: object = {}) =>
  context.step(name, () => record(context, name), {
    undo: (value) => record(context, `undo ${value}`),
    ...options,
  });

async function meetObstacle(context: HandlerContext, { obstacle }: Trip, signal: AbortSignal) {
  record(context, 'obstacle');
  if (obstacle === 'hang') await pause(3_600_000, null, { signal });
  throw obstacle === 'bug' ? new NonRetryableError('a bug') : new Error('an outage');
}

export default {
  seat: () => 'seat',

  async trip(trip: Trip, context: HandlerContext) {
    await book(context, 'flight');
    await context.step('hotel', () => record(context, 'hotel'), {
      async undo(value, { signal }) {
        if (trip.obstacle && version === trip.first) await meetObstacle(context, trip, signal);
        record(context, `undo ${value}`);
      },
    });
    await context.runChildren('seats', [{ name: 'seat' }], {
      undo: (children) => record(context, `undo ${children.map(({ value }) => value)}`),
    });
    await book(context, 'car');

    if (trip.wait === 'sleep') await context.sleep('nap', '1d');
    if (trip.wait === 'signal') await context.waitForSignal('go');
    await book(context, 'boat');
    if (trip.fails) throw new NonRetryableError('no visa');
  },

  async parcel(_: null, context: HandlerContext) {
    await book(context, 'charge');
    await book(context, 'ship', { irreversible: true });
    await book(context, 'insure');
    await context.waitForSignal('go');
    throw new NonRetryableError('no such address');
  },

  async courier(_: null, context: HandlerContext) {
    await context.step('ship', () => record(context, 'ship'), { irreversible: true });
    return new Date(0);
  },

  clerk: () => new Date(0),

  async basket(childOptions: object, context: HandlerContext) {
    await book(context, 'charge');
    await context.waitForSignal('go');

    const children = ['courier', 'clerk'].map((name) => ({ name, ...childOptions }));
    const dates = await context.runChildren('delivery', children);
    const forms = dates.map((date) => (date instanceof Date ? 'Date' : typeof date));
    await context.step('read', () => record(context, `got ${forms.join(', ')}`));
    throw new NonRetryableError('no invoice');
  },
};
