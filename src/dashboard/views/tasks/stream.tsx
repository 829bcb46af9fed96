import { useEffect, useState } from 'preact/hooks';
import { HANDLER_STEP } from '../../../model/steps/stream.ts';
import type { StreamPage } from '../../../protocol/schemas/task-streams.ts';
import { type ApiError, callApi, isTransient, sleep } from '../../api.ts';
import { ErrorMessage, Section } from '../../components/common.tsx';
import { untilVisible } from '../../hooks.ts';

/**
 * The stream is polled, because a request that waited for chunks would occupy one of the browser's
 * six connections to the host.
 */
const POLL_MS = 500;
/** Most tasks never emit anything, so the page asks less often until the first chunk arrives. */
const EMPTY_POLL_MS = 2000;
/** The page shows only the end of a long stream. */
const MAX_SHOWN_STEPS = 20;
const MAX_STEP_CHARS = 20_000;

/** The text of each step, by the step's name. */
type Texts = ReadonlyMap<string, string>;

/** Shows what a task has emitted, or nothing if the task has no stream. */
export function Stream({ id }: { readonly id: string }) {
  const [texts, setTexts] = useState<Texts>(new Map());
  const [error, setError] = useState<ApiError | null>(null);
  useEffect(() => {
    const controller = new AbortController();
    followStream(id, setTexts, controller.signal).catch(setError);
    return () => controller.abort();
  }, [id]);

  if (texts.size === 0) return null;
  return (
    <Section title="Stream">
      <ErrorMessage error={error} />
      {texts.size > MAX_SHOWN_STEPS && (
        <p>
          These are the last {MAX_SHOWN_STEPS} steps. To see all steps, run{' '}
          <code>quorate logs --stream {id}</code>
        </p>
      )}
      {[...texts].slice(-MAX_SHOWN_STEPS).map(([step, text]) => (
        <div key={step} class="streamed-step">
          {step !== HANDLER_STEP && <h3>{step}</h3>}
          {/* biome-ignore lint/a11y/noNoninteractiveTabindex: the arrow keys scroll it */}
          <pre tabIndex={0}>
            <span>{text}</span>
          </pre>
        </div>
      ))}
    </Section>
  );
}

async function followStream(id: string, show: (texts: Texts) => void, signal: AbortSignal) {
  let texts: Texts = new Map();
  let query = {};

  while (!signal.aborted) {
    await untilVisible();
    try {
      const page = await callApi('getStream', { params: { id }, query });
      query = { cursor: page.cursor };
      texts = withPage(texts, page);
      show(texts);

      const hasTaskFinished = page.task !== undefined;
      if (hasTaskFinished) return;
      if (page.hasMore) continue;
    } catch (error) {
      if (!isTransient(error as ApiError)) throw error;
    }

    await sleep(texts.size === 0 ? EMPTY_POLL_MS : POLL_MS);
  }
}

function withPage(before: Texts, { isRestarted, items }: StreamPage): Texts {
  const texts = new Map(isRestarted ? [] : before);
  for (const { type, step, values } of items) {
    if (type === 'reset') texts.delete(step);
    else texts.set(step, keepEnd((texts.get(step) ?? '') + values.map(formatChunk).join('')));
  }
  return texts;
}

const formatChunk = (value: unknown): string =>
  typeof value === 'string' ? value : `${JSON.stringify(value)}\n`;

const keepEnd = (text: string): string =>
  text.length > MAX_STEP_CHARS ? `…${text.slice(-MAX_STEP_CHARS)}` : text;
