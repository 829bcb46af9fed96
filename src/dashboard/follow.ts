import { type EventLine, type EventView, isEvent } from '../protocol/events.ts';
import { LineSplitter } from '../protocol/ndjson.ts';
import { routes } from '../protocol/routes.ts';
import { formatQuery, getLoginHeaders, sleep } from './api.ts';
import { untilVisible } from './hooks.ts';

/** A slower request is aborted. The next request continues after the last event received. */
const TIMEOUT_MS = 12_000;
const POLL_MS = 1000;
/** The requested events have been deleted. The response has a cursor from which to continue. */
const HTTP_GONE = 410;

export interface StreamListener {
  /** Called with new events, in order. */
  onEvents(events: readonly EventView[]): void;
  /** Called after each request, with whether it has succeeded. */
  live(isLive: boolean): void;
}

/**
 * Reads events until `signal` aborts. No event is missed, unless it has already been deleted. This
 * polls instead of keeping a stream open, because all windows of a browser share six connections to
 * a host, and open streams would use them up.
 */
export async function follow(
  filter: { readonly type?: string; readonly task?: string },
  listener: StreamListener,
  signal: AbortSignal,
): Promise<void> {
  // The cursor of the last line that was received.
  let after: string | undefined;

  /** Makes one request, and returns whether it has succeeded. */
  const read = async (): Promise<boolean> => {
    const response = await fetch(
      `${routes.watchEvents.path}${formatQuery({ ...filter, after, follow: 'no' })}`,
      {
        headers: getLoginHeaders(),
        signal: AbortSignal.any([signal, AbortSignal.timeout(TIMEOUT_MS)]),
      },
    );
    if (response.status === HTTP_GONE)
      after = ((await response.json()) as { readonly cursor?: string }).cursor;
    if (!response.ok || response.body === null) return false;

    const splitter = new LineSplitter();
    const reader = response.body.getReader();
    for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
      const lines = splitter
        .push(chunk.value)
        .map(({ text }) => JSON.parse(text as string) as EventLine);
      after = lines.at(-1)?.cursor ?? after;
      const events = lines.filter(isEvent);
      if (events.length > 0) listener.onEvents(events);
    }
    return true;
  };

  while (!signal.aborted) {
    await untilVisible();
    const isLive = await read().catch(() => false);
    if (signal.aborted) return;
    if (document.hidden) continue;
    listener.live(isLive);
    await sleep(POLL_MS);
  }
}
