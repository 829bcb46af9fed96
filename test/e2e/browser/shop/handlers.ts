/** The handlers of the shop. They only wait, for as long as their input says, and never fail. */
import { setTimeout as pause } from 'node:timers/promises';
import type { HandlerContext } from '../../../../src/protocol/handlers.ts';

export interface Work {
  readonly ms: number;
}

function work({ ms }: Work, { signal }: HandlerContext): Promise<void> {
  return pause(ms, undefined, { signal });
}

export default {
  sendEmail: work,
  deliverWebhook: work,
  resizeImage: work,
  renderReport: work,
  chargeInvoice: work,

  async fulfilOrder(input: Work, context: HandlerContext) {
    await context.step('charge card', () => work(input, context));
    await context.sleep('wait for the warehouse', '2m');
    await context.step('ship', () => work(input, context));
  },
};
