// npx quorate worker --handlers handlers.ts
import { tool } from 'ai';
import { z } from 'zod';
import { createHandlers } from './agent.ts';
import { model } from './model.ts';

export const tools = {
  findOrder: tool({
    description: 'Finds the price of an order',
    inputSchema: z.object({ order: z.number() }),
    execute: ({ order }) => ({ order, euros: 49 }),
  }),

  trackParcel: tool({
    description: 'Finds the parcel of an order',
    inputSchema: z.object({ order: z.number() }),
    execute: ({ order }) => ({ order, parcel: 'lost' }),
  }),

  refund: tool({
    description: 'Pays an order back',
    inputSchema: z.object({ order: z.number(), euros: z.number() }),
    contextSchema: z.object({ idempotencyKey: z.string() }),
    needsApproval: ({ euros }) => euros > 20,
    // A real tool would pass the key to its payment provider.
    execute: ({ order }, { context }) => ({ order, receipt: context.idempotencyKey }),
  }),
};

export default createHandlers(model, tools);
