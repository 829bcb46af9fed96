// An agent whose model calls and tool calls are steps, so a call that has finished is never repeated.
import type { LanguageModel, ModelMessage, Tool, ToolResultPart, ToolSet } from 'ai';
import {
  defineHandlers,
  type HandlerContext,
  NonRetryableError,
  StoppedError,
  SuspendedError,
} from 'quorate';
import { askModel, type ToolCall } from './ask-model.ts';

const MAX_TURNS = 20;

/** A call of a tool, with a `name` that is unique within the task and is the same in each replay. */
interface ToolUse extends ToolCall {
  name: string;
  tool: Tool;
  messages: ModelMessage[];
}

/** `tools` are tools of the `ai` package. Their `context` has the `idempotencyKey` of their step. */
export const createHandlers = (model: LanguageModel, tools: ToolSet) =>
  defineHandlers({
    async agent(prompt: string, context) {
      const messages: ModelMessage[] = [{ role: 'user', content: prompt }];

      for (let turn = 0; turn < MAX_TURNS; turn++) {
        const answer = await context.step(`model ${turn}`, (stepContext) =>
          askModel({ model, tools, messages }, stepContext),
        );
        if (answer.calls.length === 0) return answer.text;

        const results = answer.calls.map(async (call, index): Promise<ToolResultPart> => {
          const { toolCallId, toolName, input } = call;
          const name = `${toolName} ${turn}.${index}`;
          const use = { toolCallId, toolName, input, name, tool: tools[toolName], messages };
          return { type: 'tool-result', toolCallId, toolName, output: await useTool(use, context) };
        });
        const content = await Promise.all(results);

        messages.push(...(answer.messages as ModelMessage[]), { role: 'tool', content });
      }

      throw new NonRetryableError(`the agent has no answer after ${MAX_TURNS} turns`);
    },
  });

async function useTool(use: ToolUse, context: HandlerContext): Promise<ToolResultPart['output']> {
  if (!(await isAllowed(use, context))) return { type: 'execution-denied' };

  const { name, tool, input, toolCallId, messages } = use;
  try {
    const value = await context.step(name, ({ idempotencyKey, signal: abortSignal }) =>
      tool.execute?.(input, { toolCallId, messages, abortSignal, context: { idempotencyKey } }),
    );
    return { type: 'json', value };
  } catch (error) {
    if (error instanceof SuspendedError || error instanceof StoppedError) throw error;

    // The tool has used up its tries. The model may find another way, or explain the problem.
    return { type: 'error-text', value: String(error) };
  }
}

/** Asks a person if the call needs an approval. The task has no worker slot while it waits. */
async function isAllowed(use: ToolUse, { step, waitForSignal }: HandlerContext): Promise<boolean> {
  const { name, toolName, input, toolCallId, messages } = use;
  const { needsApproval } = use.tool;
  if (!needsApproval) return true;

  // The function may read a database, so it runs in a step. A replay then gets the same answer.
  const hasAsked = await step(`ask about ${name}`, async ({ emit, idempotencyKey }) => {
    const options = { toolCallId, messages, context: { idempotencyKey } };
    const mustAsk = needsApproval === true || (await needsApproval(input, options));
    if (mustAsk) emit({ type: 'question', signal: name, tool: toolName, input });
    return mustAsk;
  });
  if (!hasAsked) return true;

  const decision = await waitForSignal(name, { timeout: '7d' });
  await step(`decided ${name}`, ({ emit }) => emit({ type: 'decided', signal: name }));
  return decision === true;
}
