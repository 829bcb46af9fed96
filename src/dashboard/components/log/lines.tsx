import type { ComponentChildren } from 'preact';
import { useLayoutEffect, useRef } from 'preact/hooks';
import { formatDateTime } from '../../text.ts';
import type { Excerpt } from './excerpt.ts';
import { toLocalTime, toPattern } from './filter.ts';

/** A box that is scrolled this close to its end counts as being at the end. */
const END_TOLERANCE_PX = 20;

/** The box with the lines of a log. While it is scrolled to its end, it follows new output. */
export function Lines({
  excerpt: { lines, filter },
  hasTimes,
  showContext,
}: {
  readonly excerpt: Excerpt;
  readonly hasTimes: boolean;
  /** Called when the user clicks the time of a search result. */
  readonly showContext: (time: number) => void;
}) {
  const box = useRef<HTMLPreElement>(null);
  const followsEnd = useRef(true);

  useLayoutEffect(() => {
    // Somebody who has chosen a time wants to read from that time on.
    followsEnd.current = filter.since === '';
    box.current?.scrollTo(0, 0);

    // If the user has clicked a search result, put that line in the middle of the box.
    const found = box.current?.querySelector<HTMLElement>('.found');
    if (found) box.current?.scrollTo(0, found.offsetTop - box.current.clientHeight / 2);
  }, [filter]);

  useLayoutEffect(() => {
    if (followsEnd.current) box.current?.scrollTo(0, box.current.scrollHeight);
  }, [lines, hasTimes]);

  return (
    <pre
      ref={box}
      class="output"
      // biome-ignore lint/a11y/noNoninteractiveTabindex: the arrow keys scroll it
      tabIndex={0}
      onScroll={({ currentTarget: { scrollTop, scrollHeight, clientHeight } }) => {
        followsEnd.current = scrollTop + clientHeight >= scrollHeight - END_TOLERANCE_PX;
      }}
    >
      {lines.map(({ number, kind, time, text }) => (
        <span key={number} class={`log-line ${kind}${time === filter.around ? ' found' : ''}`}>
          {hasTimes && time !== null && (
            <LineTime at={time} onClick={filter.search === '' ? null : () => showContext(time)} />
          )}
          <span>{kind === 'notice' ? text : highlight(text, filter.search)}</span>
        </span>
      ))}
    </pre>
  );
}

/**
 * The time before a line. With `onClick` it is a button. Its tooltip is formatted only on demand.
 */
function LineTime({ at, onClick }: { readonly at: number; readonly onClick: (() => void) | null }) {
  const [day, time] = toLocalTime(at).split('T');
  const element = (
    <time
      dateTime={new Date(at).toISOString()}
      onPointerEnter={({ currentTarget }) =>
        currentTarget.setAttribute('title', formatDateTime(at))
      }
    >
      <span class="wide">{day} </span>
      {time}
    </time>
  );

  return onClick === null ? (
    element
  ) : (
    <button type="button" onClick={onClick}>
      {element}
    </button>
  );
}

function highlight(text: string, search: string): ComponentChildren {
  if (search === '') return text;

  // The matches are at the odd indexes.
  const parts = text.split(toPattern(search));
  return parts.map((part, index) => (index % 2 === 0 ? part : <mark key={index}>{part}</mark>));
}
