// The page of the chat. It differs from any other page with `useChat` only in `useDurableChat`.
import { useChat } from '@ai-sdk/react';
import { DefaultChatTransport, generateId, getToolName, isToolUIPart } from 'ai';
import { useState } from 'react';
import { createRoot } from 'react-dom/client';
import type { ChatMessage } from './durable-chat.ts';

const RETRY_MS = 1000;
/** A proxy responds with one of these while the web server is restarting. */
const UNAVAILABLE_STATUSES = [502, 503, 504];

/** Repeats a request until the web server has responded. */
const fetchWithRetries: typeof fetch = async (url, options) => {
  for (;;) {
    const response = await fetch(url, options).catch(() => null);
    options?.signal?.throwIfAborted();
    if (response !== null && !UNAVAILABLE_STATUSES.includes(response.status)) return response;

    await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
  }
};

const transport = new DefaultChatTransport<ChatMessage>({ fetch: fetchWithRetries });

interface ChatProps {
  id: string;
  earlierMessages: ChatMessage[];
}

function useDurableChat({ id, earlierMessages }: ChatProps) {
  const [isReconnecting, setIsReconnecting] = useState(false);
  const [refusal, setRefusal] = useState<string>();

  const { messages, status, error, clearError, sendMessage, resumeStream } = useChat<ChatMessage>({
    id,
    messages: earlierMessages,
    transport,
    resume: earlierMessages.length > 0,
    throttle: 50,
    onFinish({ message, isAbort, isError, isDisconnect }) {
      // A response that was cut off can end without an error. Only the answer's state shows the cut.
      const state = message.metadata?.state;
      const isCutBeforeStart = state === undefined && (isDisconnect || !isError);
      if (!isAbort && (state === 'running' || isCutBeforeStart)) reconnect();
    },
  });

  function reconnect(): void {
    setIsReconnecting(true);
    setTimeout(() => {
      setIsReconnecting(false);
      clearError();
      void resumeStream();
    }, RETRY_MS);
  }

  const lastMessage = messages.at(-1);
  const isRunning = lastMessage?.metadata?.state === 'running';

  async function post(action: 'stop' | 'approve', fields = {}): Promise<void> {
    const response = await fetchWithRetries(`/api/chat/${action}`, {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify({ messageId: lastMessage?.id, ...fields }),
    });
    setRefusal(response.ok ? undefined : await response.text());
  }

  return {
    messages,
    isRunning,
    isConnected: status === 'submitted' || status === 'streaming',
    problem: isReconnecting ? undefined : (refusal ?? error?.message),
    send: (text: string) => sendMessage({ text }),
    // The connection stays open, and brings the effect of these two calls to every open tab.
    stop: () => post('stop'),
    decide: (approvalId: string, approved: boolean) => post('approve', { approvalId, approved }),
  };
}

function Chat(props: ChatProps) {
  const { messages, isRunning, isConnected, problem, send, stop, decide } = useDurableChat(props);

  return (
    <>
      {messages.map((message) => (
        <Message key={message.id} message={message} decide={decide} />
      ))}
      {isRunning && !problem && <p role="status">{isConnected ? 'Working…' : 'Reconnecting…'}</p>}
      {problem && <p role="alert">{problem}</p>}

      <form action={(fields) => void send(String(fields.get('question')))}>
        <input name="question" aria-label="Question" placeholder="Where is order 42?" required />
        <button type="submit" disabled={isRunning || isConnected}>
          Send
        </button>
        <button type="button" disabled={!isRunning} onClick={stop}>
          Stop
        </button>
      </form>
    </>
  );
}

interface MessageProps {
  message: ChatMessage;
  decide: (approvalId: string, approved: boolean) => void;
}

function Message({ message: { role, parts, metadata }, decide }: MessageProps) {
  const state = metadata?.state;

  return (
    <article className={role} data-state={state}>
      {parts.map((part, index) => {
        if (part.type === 'text') return <p key={index}>{part.text}</p>;
        if (!isToolUIPart(part)) return null;

        return (
          <div key={index} className="tool">
            <b>{getToolName(part)}</b> {JSON.stringify(part.input)}
            {part.state === 'output-available' && ` → ${JSON.stringify(part.output)}`}
            {part.state === 'output-error' && ` → ${part.errorText}`}
            {part.state === 'output-denied' && ' → denied'}
            {part.state === 'approval-requested' && state === 'running' && (
              <div>
                <button onClick={() => decide(part.approval.id, true)}>Approve</button>{' '}
                <button onClick={() => decide(part.approval.id, false)}>Deny</button>
              </div>
            )}
          </div>
        );
      })}
      {state === 'cancelled' && <small>Stopped</small>}
      {state === 'failed' && <small>Incomplete</small>}
    </article>
  );
}

/** The chat's id is in the address, so that a reload finds the same chat. */
async function openChat(): Promise<ChatProps> {
  const id = new URLSearchParams(location.search).get('chat');
  if (!id) {
    const newId = generateId();
    history.replaceState(null, '', `?chat=${newId}`);
    return { id: newId, earlierMessages: [] };
  }

  const response = await fetchWithRetries(`/api/chat/${encodeURIComponent(id)}`);
  if (!response.ok) throw new Error(await response.text());
  return { id, earlierMessages: await response.json() };
}

const root = createRoot(document.querySelector('main')!);
openChat().then(
  (props) => root.render(<Chat {...props} />),
  (error) => root.render(<p role="alert">The chat could not be loaded: {error.message}</p>),
);
