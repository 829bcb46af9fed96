/** The handlers of version-12-story.ts. Released sets have their histories, so the steps must stay. */
import { inspect } from 'node:util';
import { defineHandlers, NonRetryableError } from '../../../src/worker/index.ts';

export const AT = new Date('2027-01-05T12:34:56.789Z');
/** Long enough to be compressed. */
export const LONG_TEXT = 'many words '.repeat(1000);

export const describe = (value: unknown): string => inspect(value, { depth: null });

/** A date beside the text of that date. */
export const createReport = (notes: string) => ({ text: AT.toJSON(), at: AT, notes });

/** What changes between two runs of a handler. */
export interface Surroundings {
  /** The name under which the deployed code charges a card. */
  chargeStep: string;
  /** While this is true, the shipping and `useResults` fail. */
  isBroken: boolean;
  lastDispatchId?: string;
  /** The bodies of steps and undos that have run. */
  readonly effects: string[];
}

function fail(message: string): never {
  const error = new NonRetryableError(message);
  throw Object.assign(error, { code: 'EIO', stack: `${error}\n    at run (/app/jobs.js:1:1)` });
}

export function createHandlers(world: Surroundings) {
  const effect = (name: string) => (): string => {
    world.effects.push(name);
    return `receipt of ${name}`;
  };
  const refund = { undo: (receipt: unknown) => void world.effects.push(`refund ${receipt}`) };

  return defineHandlers({
    echo: (input: unknown) => input,
    break: (message: string) => fail(message),
    report: createReport,

    async useResults(_: null, { results }) {
      if (world.isBroken) fail('not now');
      return describe((await results()).map(({ value }) => value));
    },

    async summarize(_: null, { runChildren, waitForSignal }) {
      const children = ['', LONG_TEXT].map((input) => ({ name: 'report', input }));
      const reports = await runChildren('reports', children);
      await waitForSignal('go');
      return describe(reports);
    },

    async pay(_: null, { step, waitForSignal }) {
      const receipt = await step(world.chargeStep, effect(world.chargeStep));
      await waitForSignal('go');
      return receipt;
    },

    async dispatch(_: null, { step, taskId }) {
      world.lastDispatchId = taskId;
      if (world.isBroken) fail('no carrier');
      await step('ship', effect('ship'), { irreversible: true });
    },

    /** Fails for good after its child has shipped. */
    async fulfil(charge: 'before' | 'after', { step, runChildren }) {
      if (charge === 'before') await step('charge', effect('charge'), refund);
      await runChildren('parcels', [{ name: 'dispatch', input: null }]);
      if (charge === 'after') await step('charge', effect('charge'), refund);
      fail('no invoice');
    },

    /** The `undo` of the first irreversible step runs before the second one. */
    async reroute(_: null, { step, waitForSignal }) {
      const options = { irreversible: true, undo: effect('withdraw') };
      await step('by air', () => fail('no flight'), options).catch(() => null);
      const receipt = await step('by sea', effect('by sea'), options);
      await waitForSignal('go');
      return receipt;
    },
  });
}
