// A model that needs no account. Whatever you ask, it finds a lost parcel and offers a refund.
import { simulateReadableStream } from 'ai';
import { MockLanguageModelV4 } from 'ai/test';

type Prompt = Parameters<MockLanguageModelV4['doStream']>[0]['prompt'];

const NO_USAGE = {
  inputTokens: { total: 0, noCache: 0, cacheRead: 0, cacheWrite: 0 },
  outputTokens: { total: 0, text: 0, reasoning: 0 },
};

function decide(prompt: Prompt): { text: string; toolNames: string[] } {
  const questionIndex = prompt.findLastIndex((message) => message.role === 'user');
  const results = prompt.slice(questionIndex).filter((message) => message.role === 'tool');
  if (results.length === 0)
    return { text: 'Let me look at your order.', toolNames: ['findOrder', 'trackParcel'] };
  if (results.length === 1)
    return { text: 'Your parcel is lost, so I will ask for a refund.', toolNames: ['refund'] };

  const [refund] = results[1].content;
  const isPaid = refund.type === 'tool-result' && refund.output.type === 'json';
  const text = isPaid ? 'You get 49 euros back.' : 'I am sorry, there is no refund.';
  return { text, toolNames: [] };
}

function* respond(prompt: Prompt) {
  const { text, toolNames } = decide(prompt);

  yield { type: 'text-start', id: 'text' } as const;
  for (const delta of text.split(/(?= )/)) yield { type: 'text-delta', id: 'text', delta } as const;
  yield { type: 'text-end', id: 'text' } as const;

  const input = JSON.stringify({ order: 42, euros: 49 });
  for (const toolName of toolNames)
    yield { type: 'tool-call', toolCallId: toolName, toolName, input } as const;

  const reason = toolNames.length > 0 ? 'tool-calls' : 'stop';
  yield {
    type: 'finish',
    finishReason: { unified: reason, raw: reason },
    usage: NO_USAGE,
  } as const;
}

export const scriptedModel = new MockLanguageModelV4({
  doStream: async ({ prompt }) => ({
    stream: simulateReadableStream({ chunks: [...respond(prompt)], chunkDelayInMs: 150 }),
  }),
});
