// The assistant of a shop: its model, its instructions and its tools.
import { createOpenAICompatible } from '@ai-sdk/openai-compatible';
import { type LanguageModel, tool } from 'ai';
import { z } from 'zod';
import { createChatHandlers } from './durable-chat.ts';
import { scriptedModel } from './model.ts';

function chooseModel(): LanguageModel {
  const { MODEL: name, MODEL_URL: baseURL, MODEL_API_KEY: apiKey } = process.env;
  if (!name && !baseURL && !apiKey) return scriptedModel;
  if (!name || !baseURL) throw new Error('To use a real model, set both MODEL and MODEL_URL.');

  return createOpenAICompatible({ name: 'provider', baseURL, apiKey })(name);
}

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
    contextSchema: z.object({ user: z.string(), idempotencyKey: z.string() }),
    needsApproval: ({ euros }) => euros > 20,
    // A real tool would check that the user may get this amount for this order, and would pass the
    // key to its payment provider.
    execute: ({ order }, { context }) => ({ order, receipt: context.idempotencyKey }),
  }),
};

export default createChatHandlers({
  model: chooseModel(),
  instructions: "You help a shop's customers. If a parcel is lost, refund its order.",
  tools,
});
