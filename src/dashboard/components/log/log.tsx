/*
 * The Output section of a task's page. The output passes through these files: pages.ts fetches it,
 * line-reader.ts splits it into lines, excerpt.ts chooses the lines to show, and lines.tsx draws
 * them.
 */
import type { ComponentChildren } from 'preact';
import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { pluralize } from '../../../model/text/counts.ts';
import { count, LOCAL_ZONE } from '../../text.ts';
import { Section } from '../common.tsx';
import { Download } from './download.tsx';
import { countOutputLines, type Excerpt, followLog } from './excerpt.ts';
import { NO_FILTER, toContextFilter } from './filter.ts';
import { Lines } from './lines.tsx';

/** The log is read again once the user has stopped typing for this long. */
const TYPING_MS = 200;

const LOADING: Excerpt = {
  filter: NO_FILTER,
  lines: [],
  matches: 0,
  isCut: false,
  isReading: true,
  missing: null,
};

/** Shows the output of all attempts of a task, live. */
export function Log({ id }: { readonly id: string }) {
  const [filter, setFilter] = useState(NO_FILTER);
  const [excerpt, setExcerpt] = useState(LOADING);
  const [hasTimes, setHasTimes] = useState(true);
  const [isFullWindow, setFullWindow] = useState(false);
  const fullWindowButton = useRef<HTMLButtonElement>(null);
  const wasFullWindow = useRef(false);

  useEffect(() => {
    const controller = new AbortController();
    const begin = () => void followLog(id, filter, controller.signal, setExcerpt);
    const timer = setTimeout(begin, filter === NO_FILTER ? 0 : TYPING_MS);
    return () => {
      clearTimeout(timer);
      controller.abort();
    };
  }, [id, filter]);

  // Closing the full window creates the button anew, so the browser cannot give it the focus back.
  useEffect(() => {
    if (wasFullWindow.current) fullWindowButton.current?.focus();
    wasFullWindow.current = isFullWindow;
  }, [isFullWindow]);

  const isEmpty = excerpt.lines.length === 0 && excerpt.missing === null;
  if (isEmpty && filter === NO_FILTER) return null;

  const showContext = (time: number): void => setFilter(toContextFilter(time));
  const body = (
    <>
      <div class="log-tools">
        <label>
          Search
          <input
            type="search"
            value={filter.search}
            onInput={({ currentTarget }) =>
              setFilter({ since: filter.since, search: currentTarget.value })
            }
          />
        </label>
        <label>
          Since ({LOCAL_ZONE})
          <input
            type="datetime-local"
            step={1}
            value={filter.since}
            onInput={({ currentTarget }) =>
              setFilter({ search: filter.search, since: currentTarget.value })
            }
          />
        </label>
        <div class="buttons">
          <button type="button" aria-pressed={hasTimes} onClick={() => setHasTimes(!hasTimes)}>
            Times
          </button>
          <Download id={id} hasTimes={hasTimes} />
          <button type="button" ref={fullWindowButton} onClick={() => setFullWindow(!isFullWindow)}>
            {isFullWindow ? 'Close' : 'Fill window'}
          </button>
        </div>
      </div>
      {excerpt.missing !== null && <p class="quiet">{excerpt.missing}</p>}
      <p class="quiet log-summary" aria-live="polite">
        {summarize(excerpt)}
      </p>
      {excerpt.lines.length > 0 && (
        <Lines excerpt={excerpt} hasTimes={hasTimes} showContext={showContext} />
      )}
    </>
  );

  return (
    <Section title="Output">
      {isFullWindow ? (
        <FullWindow id={id} close={() => setFullWindow(false)}>
          {body}
        </FullWindow>
      ) : (
        body
      )}
    </Section>
  );
}

/** Tells the user which part of the log is shown. */
function summarize(excerpt: Excerpt): string {
  const { filter, lines, matches, isCut, isReading } = excerpt;
  const hasSearch = filter.search !== '';
  const hasSince = filter.since !== '';
  const shown = count(countOutputLines(lines));

  if (filter.around !== undefined) return 'These are the lines around that time.';
  if (hasSince && isCut) {
    const noun = hasSearch ? 'matching lines' : 'lines';
    return `These are the first ${shown} ${noun} since that time. To read on, choose a later time or download the log.`;
  }
  if (hasSearch) return summarizeSearch(excerpt);
  if (isCut)
    return `These are the last ${shown} of ${count(matches)} lines. Search, Since and Download read the whole log.`;

  const hasFoundNothing = lines.length === 0 && !isReading;
  return hasSince && hasFoundNothing ? 'There is no output since that time.' : '';
}

function summarizeSearch({ lines, matches, isCut, isReading }: Excerpt): string {
  const found = pluralize(matches, 'line matches', 'lines match');
  let summary = isReading ? `${found} so far. ` : `${found}. `;
  if (isCut) summary += `The last ${count(countOutputLines(lines))} are shown. `;
  if (matches > 0) summary += 'Click the time of a line to see the lines around it.';
  return summary;
}

/** A dialog in which the log fills the browser's window. */
function FullWindow({
  id,
  close,
  children,
}: {
  readonly id: string;
  readonly close: () => void;
  readonly children: ComponentChildren;
}) {
  const dialog = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => {
    dialog.current?.showModal();

    // The lines had no height while the dialog was closed, so they could not scroll to their end.
    const box = dialog.current?.querySelector('pre');
    const sinceField = dialog.current?.querySelector<HTMLInputElement>('[type=datetime-local]');
    if (sinceField?.value === '') box?.scrollTo(0, box.scrollHeight);
  }, []);

  return (
    <dialog ref={dialog} class="log-window" aria-label={`Output of ${id}`} onClose={close}>
      <h2>
        Output of <span class="id">{id}</span>
      </h2>
      {children}
    </dialog>
  );
}
