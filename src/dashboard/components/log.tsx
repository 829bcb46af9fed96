import { useEffect, useRef, useState } from 'preact/hooks';
import type { LogPage, LogOffset } from '../../protocol/schemas/logs.js';
import { type ApiError, callApi, sleep } from '../api.js';
import { untilVisible } from '../hooks.js';
import { count, stripColours } from '../text.js';
import { Section } from './common.js';

/** A request that waited for output would hold one of the browser's six connections. */
const POLL_MS = 500;
/** Only the end of longer output is shown: `quorate logs` prints all of it. */
const MAX_CHARS = 200_000;

/** Shows the output of all attempts of a task, live. */
export function Log({ id }: { readonly id: string }) {
  const [text, setText] = useState('');
  const [missing, setMissing] = useState<string | null>(null);
  const box = useRef<HTMLPreElement>(null);
  const atEnd = useRef(true);
  useEffect(() => {
    const controller = new AbortController();
    const add = (more: string): void =>
      setText((before) => (before + stripColours(more)).slice(-MAX_CHARS));
    void read(id, controller.signal, add, setMissing);
    return () => controller.abort();
  }, [id]);
  useEffect(() => {
    if (atEnd.current) box.current?.scrollTo(0, box.current.scrollHeight);
  }, [text]);
  if (text === '' && missing === null) return null;
  return (
    <Section title="Output">
      {missing !== null && <p class="quiet">{missing}</p>}
      {text !== '' && (
        <pre
          ref={box}
          class="output"
          // biome-ignore lint/a11y/noNoninteractiveTabindex: the arrow keys scroll it
          tabIndex={0}
          onScroll={({ currentTarget: { scrollTop, scrollHeight, clientHeight } }) => {
            atEnd.current = scrollTop + clientHeight >= scrollHeight - 20;
          }}
        >
          {text}
        </pre>
      )}
    </Section>
  );
}

async function read(
  id: string,
  signal: AbortSignal,
  add: (text: string) => void,
  onMissing: (reason: string | null) => void,
): Promise<void> {
  let position: LogOffset = { epoch: 0, from: 0 };
  let last = 0;
  while (!signal.aborted) {
    await untilVisible();
    const page: LogPage | 'deleted' | null = await callApi('getLog', {
      params: { id },
      query: position,
    }).catch(({ code }: ApiError) => (code === 'taskNotFound' ? 'deleted' : null));
    if (signal.aborted || page === 'deleted') return;
    if (page !== null) {
      const { attempt, epoch, nodeId, from, output, missing, next } = page;
      const skipped = from - (epoch === position.epoch ? position.from : 0);
      if (epoch !== last && !page.continues && (output !== '' || skipped > 0)) {
        if (last !== 0) add('\n');
        if (last !== 0 || attempt > 1) add(`--- attempt ${attempt}, on ${nodeId}\n`);
        last = epoch;
      }
      if (skipped > 0) add(`--- ${count(skipped)} bytes before this are not available any more\n`);
      if (output !== '') add(output);
      onMissing(missing);
      if (next === null) return;
      const same = next.epoch === position.epoch && next.from === position.from;
      position = next;
      if (!same) continue;
    }
    await sleep(POLL_MS);
  }
}
