import { type EventLine, type EventView, isEvent } from '../protocol/events.js';
import { LineSplitter } from '../protocol/ndjson.js';
import { routes } from '../protocol/routes.js';
import { formatQuery } from './api.js';
import { untilVisible } from './hooks.js';
import { getLoginHeaders } from './stored-login.js';

/** A response without data for this long is broken. */
const SILENCE_MS = 12_000;
const POLL_MS = 1000;

export interface StreamListener {
  /** Called with new events, in order. */
  onEvents(events: readonly EventView[]): void;
  /** Called after each request, with whether it has succeeded. */
  live(now: boolean): void;
}

/**
 * Reads events until `signal` aborts, and skips only compacted ones. It polls, because all windows
 * of a browser share six connections to a host, which open streams would use up.
 */
export async function follow(
  filter: { readonly type?: string; readonly task?: string },
  listener: StreamListener,
  signal: AbortSignal,
): Promise<void> {
  let after: string | undefined;
  while (!signal.aborted) {
    await untilVisible();
    const broken = new AbortController();
    const stop = (): void => broken.abort();
    const hidden = (): void => {
      if (document.hidden) stop();
    };
    signal.addEventListener('abort', stop);
    document.addEventListener('visibilitychange', hidden);
    let silence = setTimeout(stop, SILENCE_MS);
    let isLive = false;
    try {
      const response = await fetch(
        `${routes.watchEvents.path}${formatQuery({ ...filter, after, follow: 'no' })}`,
        { headers: getLoginHeaders(), signal: broken.signal },
      );
      if (response.status === 410)
        after = ((await response.json()) as { readonly cursor?: string }).cursor;
      else if (response.ok && response.body !== null) {
        const splitter = new LineSplitter();
        const reader = response.body.getReader();
        for (
          let { value, done } = await reader.read();
          !done;
          { value, done } = await reader.read()
        ) {
          clearTimeout(silence);
          silence = setTimeout(stop, SILENCE_MS);
          const lines = splitter
            .push(value as Uint8Array)
            .map(({ text }) => JSON.parse(text as string) as EventLine);
          if (lines.length === 0) continue;
          after = lines.at(-1)?.cursor ?? after;
          const events = lines.filter(isEvent);
          if (events.length > 0) listener.onEvents(events);
        }
        isLive = true;
      }
    } catch {
      // Every error is followed by another try.
    } finally {
      clearTimeout(silence);
      signal.removeEventListener('abort', stop);
      document.removeEventListener('visibilitychange', hidden);
    }
    if (signal.aborted) return;
    if (document.hidden) continue;
    listener.live(isLive);
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
  }
}
