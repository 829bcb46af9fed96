/*
 * Connects `useChat` to Quorate. You can copy this file as it is, because it knows nothing about
 * your tools, your login or your web framework.
 *
 * Each answer is one task, whose input is the conversation so far. The task's id is also the id of
 * the answer's message. Every call of the model or of a tool is a step, so a call that has finished
 * is never repeated. The steps emit the chunks that `useChat` understands, and every connection gets
 * those chunks from the beginning. The web server therefore keeps no state of its own.
 *
 * `createChatHandlers` runs in the worker, and `createChatRoutes` runs in the web server.
 */
import {
  APICallError,
  convertToModelMessages,
  createUIMessageStreamResponse,
  type FinishReason,
  isToolUIPart,
  type JSONValue,
  type LanguageModel,
  type LanguageModelCallOptions,
  type ModelMessage,
  type ProviderMetadata,
  safeValidateUIMessages,
  streamText,
  type Tool,
  type ToolResultPart,
  type ToolSet,
  toUIMessageChunk,
  type UIMessage,
  type UIMessageChunk,
} from 'ai';
import {
  defineHandlers,
  type HandlerContext,
  NonRetryableError,
  type QuorateClient,
  QuorateError,
  RetryAfterError,
  type StepContext,
  StoppedError,
  type StreamEvent,
  SuspendedError,
  type TaskView,
  toTaskId,
} from 'quorate-cluster';
import { z } from 'zod';

const MAX_TURNS = 20;
const ANSWER_TIMEOUT = '5m';
const APPROVAL_TIMEOUT = '7d';
/** By default, nginx and many load balancers close a connection that is silent for 60 seconds. */
const KEEP_ALIVE_MS = 15_000;

/** If a response ends while its message is still `running`, the page must reconnect. */
export type ChatMessage = UIMessage<{ state: TaskView['state'] }>;

/** Settings such as `temperature` are passed to `streamText`. */
export interface Assistant extends LanguageModelCallOptions {
  model: LanguageModel;
  instructions?: string;
  providerOptions?: ProviderMetadata;
  /** The `context` of each tool's `execute` has the `user` and an `idempotencyKey`. */
  tools: ToolSet;
}

// The worker's part.

/** A call of a tool, with a `name` that is unique within the task and is the same in each replay. */
interface ToolUse {
  name: string;
  toolCallId: string;
  tool: Tool;
  input: unknown;
  messages: ModelMessage[];
}

/** Returns the handler `chat`, whose result is the text of the model's last response. */
export function createChatHandlers(assistant: Assistant) {
  const { tools } = assistant;
  for (const [name, { execute, isProviderExecuted }] of Object.entries(tools)) {
    if (!execute && !isProviderExecuted)
      throw new Error(`the tool '${name}' needs an execute function, because the worker runs it`);
  }

  return defineHandlers({
    async chat(conversation: UIMessage[], context) {
      const finished = conversation.map(withoutUnfinishedTools).map(withoutUnfinishedResponse);
      const messages = await convertToModelMessages(finished, { tools });

      for (let turn = 0; turn < MAX_TURNS; turn++) {
        const response = await context.step(`model ${turn}`, (stepContext) =>
          askModel(assistant, messages, stepContext),
        );
        if (response.calls.length === 0 && !response.hasInvalidCall) return response.text;

        const results = response.calls.map(async ({ toolCallId, toolName, input }, index) => {
          const name = `${toolName} ${turn}.${index}`;
          const use = { name, toolCallId, tool: tools[toolName], input, messages };
          const output = await useTool(use, context);
          return { type: 'tool-result', toolCallId, toolName, output } as const;
        });
        // If Stop ends one tool, the other tools must still be able to show what they have done.
        await Promise.allSettled(results);
        const content = await Promise.all(results);

        messages.push(...(response.messages as ModelMessage[]));
        if (content.length > 0) messages.push({ role: 'tool', content });
      }

      throw new NonRetryableError(`the model has no answer after ${MAX_TURNS} turns`);
    },
  });
}

/** An answer that was stopped can have a call without a result, which providers refuse. */
function withoutUnfinishedTools(message: UIMessage): UIMessage {
  const parts = message.parts.filter(
    (part) => !isToolUIPart(part) || part.state.startsWith('output-'),
  );
  return { ...message, parts };
}

/**
 * Keeps only the plain text of a response that was cut off. Providers refuse reasoning that nothing
 * follows, and the ids of parts that they never stored. Every later question would then fail too.
 */
function withoutUnfinishedResponse(message: UIMessage): UIMessage {
  const { parts, metadata } = message as ChatMessage;
  const state = metadata?.state ?? 'succeeded';
  const start = parts.findLastIndex(({ type }) => type === 'step-start') + 1;
  const lastResponse = parts.slice(start);

  // Tools run only after the model has completed its response.
  const hasRunTool = lastResponse.some((part) => isToolUIPart(part) && !part.providerExecuted);
  if (state === 'succeeded' || hasRunTool) return message;

  const texts = lastResponse.flatMap((part) =>
    part.type === 'text' && part.text.trim() !== '' ? { type: part.type, text: part.text } : [],
  );
  return { ...message, parts: [...parts.slice(0, start), ...texts] };
}

/** Emits the response while the model writes it, and returns the complete response as plain data. */
async function askModel(
  { tools, ...settings }: Assistant,
  messages: ModelMessage[],
  { emit, signal }: StepContext,
) {
  const response = streamText({
    ...settings,
    messages,
    tools: describeTools(tools),
    abortSignal: signal,
    // Quorate retries the step, and stores its error.
    maxRetries: 0,
    onError: () => {},
  });

  const calls = [];
  let hasInvalidCall = false;
  for await (const part of response.stream) {
    // The package reports most errors as a part of the stream, instead of throwing them.
    if (part.type === 'error') throw toStepError(part.error);
    if (part.type === 'abort') break;
    if (part.type === 'tool-call' && !part.providerExecuted) {
      // The response's messages explain an invalid call, so the model can correct it in its next turn.
      if (part.invalid) hasInvalidCall = true;
      else calls.push({ toolCallId: part.toolCallId, toolName: part.toolName, input: part.input });
    }

    const chunk = toUIMessageChunk(part, { sendStart: false, sendFinish: false });
    if (chunk !== undefined) emit(toJson(chunk));
  }

  signal.throwIfAborted();
  checkComplete(await response.finishReason);

  const text = await response.text;
  return { text, calls, hasInvalidCall, messages: await response.responseMessages };
}

/** The input or the result of a tool may contain a Date, which `emit` would refuse. */
const toJson = (value: unknown) => JSON.parse(JSON.stringify(value ?? null));

/** Without `execute`, the package only reports the calls, so that each call can become a step. */
function describeTools(tools: ToolSet): ToolSet {
  const described = Object.entries(tools).map(([name, tool]) => [
    name,
    { ...tool, execute: undefined, needsApproval: undefined, contextSchema: undefined },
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

async function useTool(use: ToolUse, context: HandlerContext): Promise<ToolResultPart['output']> {
  const { name, toolCallId, tool, input } = use;
  // A refund that was paid just before Stop must still appear on the page.
  const showOutcome = (chunk: UIMessageChunk) =>
    context.nonCancellable(() => context.step(`show ${name}`, ({ emit }) => emit(chunk)));

  if (!(await isAllowed(use, context))) {
    await showOutcome({ type: 'tool-output-denied', toolCallId });
    return { type: 'execution-denied' };
  }

  let output: JSONValue;
  try {
    output = await context.step(name, async (stepContext) =>
      toJson(await awaitOutput(tool.execute?.(input, toToolOptions(use, context, stepContext)))),
    );
  } catch (error) {
    if (error instanceof SuspendedError || error instanceof StoppedError) throw error;

    // The tool has used up its tries. Its error stays with the task, where users cannot see it.
    const errorText = 'The tool has failed.';
    await showOutcome({ type: 'tool-output-error', toolCallId, errorText });
    return { type: 'error-text', value: errorText };
  }

  await showOutcome({ type: 'tool-output-available', toolCallId, output });
  return tool.toModelOutput?.({ toolCallId, input, output }) ?? { type: 'json', value: output };
}

/** If `execute` is a generator, it runs only while we read it, and its last value is the output. */
async function awaitOutput(returned: unknown): Promise<unknown> {
  if (!(Symbol.asyncIterator in Object(returned))) return returned;

  let output: unknown;
  for await (const value of returned as AsyncIterable<unknown>) output = value;
  return output;
}

const toToolOptions = (
  { toolCallId, messages }: ToolUse,
  { labels }: HandlerContext,
  { idempotencyKey, signal }: StepContext,
) => ({
  toolCallId,
  messages,
  abortSignal: signal,
  context: { user: labels.user, idempotencyKey },
});

/** Asks the user if the call needs an approval. The task has no worker slot while it waits. */
async function isAllowed(use: ToolUse, context: HandlerContext): Promise<boolean> {
  const { name, toolCallId, input } = use;
  const { needsApproval } = use.tool;
  if (!needsApproval) return true;

  // The function may read a database, so it runs in a step. A replay then gets the same answer.
  const approvalId = await context.step(`ask about ${name}`, async (stepContext) => {
    const options = toToolOptions(use, context, stepContext);
    const mustAsk = needsApproval === true || (await needsApproval(input, options));
    if (!mustAsk) return null;

    const approvalId = toTaskId(stepContext.idempotencyKey);
    stepContext.emit({ type: 'tool-approval-request', toolCallId, approvalId });
    return approvalId;
  });
  if (approvalId === null) return true;

  const approved =
    (await context.waitForSignal(approvalId, { timeout: APPROVAL_TIMEOUT })) === true;
  await context.step(`decided ${name}`, ({ emit }) =>
    emit({ type: 'tool-approval-response', approvalId, approved }),
  );
  return approved;
}

// The web server's part.

export type ChatClient = QuorateClient<ReturnType<typeof createChatHandlers>>;

const Id = z.string().regex(/^[0-9a-f]{32}$/);
const SendBody = z.object({
  id: z.string(),
  messages: z.unknown(),
  trigger: z.string().optional(),
});
const StopBody = z.object({ messageId: Id });
const ApproveBody = StopBody.extend({ approvalId: Id, approved: z.boolean() });

/**
 * Each route takes the id of the user who is logged in, and returns a standard `Response`. `body`
 * is the parsed JSON of the request. A page can safely repeat a request whose response was lost.
 */
export function createChatRoutes(client: ChatClient) {
  /** The key contains the user, so two users never share a chat, even if its id is the same. */
  const toChatKey = (user: string, chatId: string) => toTaskId(JSON.stringify([user, chatId]));
  const findLatestAnswer = (user: string, chatId: string) =>
    client.getTaskByKey('chat', toChatKey(user, chatId));

  async function changeOwnAnswer(user: string, id: string, change: () => Promise<unknown>) {
    try {
      const { queue, labels } = await client.getTask(id);
      if (queue !== 'chat' || labels.user !== user) return answerNotFound();
      await change();
    } catch (error) {
      if (hasCode(error, 'taskNotFound')) return answerNotFound();
      if (!hasCode(error, 'taskFinished')) throw error;
    }
    return new Response(null, { status: 204 });
  }

  return {
    /** Starts an answer and streams it. An earlier answer in the same chat is stopped. */
    async send(user: string, body: unknown): Promise<Response> {
      const { data: request } = SendBody.safeParse(body);
      const messages = await parseConversation(request?.messages);
      if (request === undefined || messages === null) return invalidRequest();

      // A repeated request gets the same task, unless the user has asked for another answer.
      const key = toChatKey(user, request.id);
      const isRegenerated = request.trigger === 'regenerate-message';
      const id = toTaskId(isRegenerated ? crypto.randomUUID() : JSON.stringify([key, messages]));

      await client.submit('chat', messages, {
        id,
        labels: { user },
        unique: { key, onConflict: 'replace' },
        timeout: ANSWER_TIMEOUT,
      });
      return streamAnswer(client, id);
    },

    /** Responds with the messages before the latest answer. `resume` adds that answer. */
    async load(user: string, chatId: string): Promise<Response> {
      const task = await findLatestAnswer(user, chatId);
      if (task === null) return Response.json([]);

      // A list of tasks leaves out their inputs.
      const { run } = await client.getTask(task.id);
      return Response.json((run as { input: UIMessage[] }).input);
    },

    /** Streams the whole latest answer, which may have finished while the page was away. */
    async resume(user: string, chatId: string): Promise<Response> {
      const task = await findLatestAnswer(user, chatId);
      return task === null ? new Response(null, { status: 204 }) : streamAnswer(client, task.id);
    },

    /** Stops the model and the tools. The `stop` of `useChat` would only close the connection. */
    async stop(user: string, body: unknown): Promise<Response> {
      const { data: request } = StopBody.safeParse(body);
      if (request === undefined) return invalidRequest();

      const { messageId } = request;
      return changeOwnAnswer(user, messageId, () =>
        client.cancel(messageId, { reason: 'stopped by the user' }),
      );
    },

    /** Allows or denies a call of a tool. Only the first decision counts. */
    async approve(user: string, body: unknown): Promise<Response> {
      const { data: request } = ApproveBody.safeParse(body);
      if (request === undefined) return invalidRequest();

      const { messageId, approvalId, approved } = request;
      return changeOwnAnswer(user, messageId, () =>
        client.signal(messageId, approvalId, approved, { requestId: 'decision' }),
      );
    },
  };
}

const invalidRequest = () => new Response('The request is not valid.', { status: 400 });
const answerNotFound = () => new Response('You have no such answer.', { status: 404 });
const hasCode = (error: unknown, code: string) =>
  error instanceof QuorateError && error.code === code;

/** Returns null unless the messages end with a question. Only the server may give instructions. */
async function parseConversation(messages: unknown): Promise<UIMessage[] | null> {
  const result = await safeValidateUIMessages({ messages });
  if (!result.success) return null;

  const roles = result.data.map(({ role }) => role);
  return roles.at(-1) === 'user' && !roles.includes('system') ? result.data : null;
}

function streamAnswer(client: ChatClient, id: string): Response {
  const pageClosed = new AbortController();
  const chunks = toMessageChunks(
    id,
    client.stream<UIMessageChunk>(id, { signal: pageClosed.signal }),
  );

  const stream = new ReadableStream<UIMessageChunk>({
    async pull(controller) {
      const { done, value } = await chunks.next();
      if (done) controller.close();
      else controller.enqueue(value);
    },
    cancel: () => pageClosed.abort(),
  });
  return createUIMessageStreamResponse({ stream, keepAliveMs: KEEP_ALIVE_MS });
}

async function* toMessageChunks(
  messageId: string,
  events: AsyncIterable<StreamEvent<UIMessageChunk>>,
): AsyncGenerator<UIMessageChunk> {
  // Because of the id, a page that reconnects replaces its message instead of adding a second one.
  yield { type: 'start', messageId, messageMetadata: { state: 'running' } };

  // `reset-step` removes everything since the last `start-step`. This step has emitted all of that.
  let removableStep: string | null = null;

  for await (const event of events) {
    if (event.type === 'chunk') {
      if (event.value.type === 'start-step') removableStep = event.step;
      else if (event.step !== removableStep) removableStep = null;
      yield event.value;
    } else if (event.type === 'reset') {
      // To take back any other step, end the response. The page will fetch the whole message again.
      if (event.step !== removableStep) return;
      yield { type: 'reset-step' };
    } else {
      // The task's error is not for users, because it can have stack traces and internal addresses.
      const { state } = event.task;
      yield { type: 'finish', messageMetadata: { state } };
      if (state === 'failed')
        yield { type: 'error', errorText: 'The answer could not be completed.' };
    }
  }
}
