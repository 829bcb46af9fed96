// One call of the model, as the body of a step.
import {
  APICallError,
  type FinishReason,
  type LanguageModel,
  type ModelMessage,
  streamText,
  type ToolSet,
} from 'ai';
import { NonRetryableError, RetryAfterError, type StepContext } from 'quorate';

export interface ToolCall {
  toolCallId: string;
  toolName: string;
  input: unknown;
}

/** Emits the text while the model writes it, and returns the complete response as plain data. */
export async function askModel(
  { model, tools, messages }: { model: LanguageModel; tools: ToolSet; messages: ModelMessage[] },
  { emit, signal }: StepContext,
) {
  const response = streamText({
    model,
    messages,
    tools: describeTools(tools),
    abortSignal: signal,
    // Quorate retries the step, and stores its error.
    maxRetries: 0,
    onError: () => {},
  });

  const calls: ToolCall[] = [];
  for await (const part of response.stream) {
    // The package reports most errors as a part of the stream, instead of throwing them.
    if (part.type === 'error') throw toStepError(part.error);
    if (part.type === 'text-delta') emit(part.text);
    if (part.type === 'tool-call') {
      if (part.invalid) throw part.error;
      calls.push({ toolCallId: part.toolCallId, toolName: part.toolName, input: part.input });
    }
  }

  signal.throwIfAborted();
  checkComplete(await response.finishReason);

  return { text: await response.text, calls, messages: await response.responseMessages };
}

/** Without `execute`, the package only reports the calls, so that each call can become a step. */
function describeTools(tools: ToolSet): ToolSet {
  const described = Object.entries(tools).map(([name, { description, inputSchema }]) => [
    name,
    { description, inputSchema },
  ]);
  return Object.fromEntries(described);
}

/** A response that was cut off can end without any error. Only its finish reason shows the cut. */
function checkComplete(reason: FinishReason): void {
  if (reason === 'stop' || reason === 'tool-calls') return;

  const message = `the model did not complete its response (finish reason: ${reason})`;
  const wouldHappenAgain = reason === 'length' || reason === 'content-filter';
  throw wouldHappenAgain ? new NonRetryableError(message) : new Error(message);
}

/** Tells Quorate whether a failed request should be tried again, and when. */
function toStepError(error: unknown): unknown {
  if (!APICallError.isInstance(error)) return error;

  const isRefused = (error.statusCode ?? 0) >= 400 && !error.isRetryable;
  if (isRefused) return new NonRetryableError(error.message);

  const delayMs = parseRetryAfter(error.responseHeaders?.['retry-after'] ?? '');
  return delayMs > 0 ? new RetryAfterError(error.message, delayMs) : error;
}

/** The header has either seconds or a date. Returns milliseconds, or NaN. */
function parseRetryAfter(header: string): number {
  const seconds = Number(header);
  return Number.isFinite(seconds) ? seconds * 1000 : Date.parse(header) - Date.now();
}
