/** Hooks that load data from the API and keep it up to date, or that track a user's action. */
import { useCallback, useEffect, useRef, useState } from 'preact/hooks';
import type { ResponseOf } from '../protocol/http.ts';
import type { JsonRoute } from '../protocol/routes.ts';
import { ApiError, type ApiInput, callApi, isTransient } from './api.ts';

export interface QueryState<Data> {
  /** The last response, or null before the first. It is kept while later requests fail. */
  readonly response: Data | null;
  /** The error of the last request, or null if it succeeded. */
  readonly error: ApiError | null;
  refresh(): void;
}

/** Hidden pages wait here, because browsers limit the connections to a host across all tabs. */
export const untilVisible = async (): Promise<void> => {
  while (document.hidden)
    await new Promise((resolve) =>
      document.addEventListener('visibilitychange', resolve, { once: true }),
    );
};

/** The `everyMs` for data that needs no regular updates. */
export const NO_POLLING = 0;

/** Calls `work` now, whenever the page becomes visible, and every `everyMs` while it is visible. */
export function usePolling(work: () => Promise<unknown>, everyMs: number): void {
  useEffect(() => {
    let timer = 0;
    let stopped = false;
    const poll = async (): Promise<void> => {
      clearTimeout(timer);
      if (!document.hidden) await work();

      // If the tab became visible during the request, a second poll may have set the timer.
      clearTimeout(timer);
      if (!stopped && everyMs > 0) timer = window.setTimeout(poll, everyMs);
    };
    const onVisible = (): void => {
      if (!document.hidden) void poll();
    };

    void poll();
    document.addEventListener('visibilitychange', onVisible);

    return () => {
      stopped = true;
      clearTimeout(timer);
      document.removeEventListener('visibilitychange', onVisible);
    };
  }, [work, everyMs]);
}

/** Calls the API, and repeats it every `everyMs`. While `input` is null, no request is sent. */
export function useQuery<Name extends JsonRoute>(
  name: Name,
  input: ApiInput<Name> | null,
  everyMs: number,
): QueryState<ResponseOf<Name>> {
  const load = useCallback(
    async (request: typeof input) => request && callApi(name, request),
    [name],
  );
  return useLoader(load, input, everyMs);
}

/** How soon a failed request is repeated, if its next poll would come later. */
const REPEAT_READ_MS = 5000;

/**
 * Like `useQuery`, but calls `load`, which may make several requests. `load` must be the same
 * function in every render.
 */
export function useLoader<Input, Data>(
  load: (input: Input) => Promise<Data | null>,
  input: Input,
  everyMs: number,
): QueryState<Data> {
  // The state remembers the key of its input, so that a response to an earlier input is not shown.
  const key = JSON.stringify(input);
  const [state, setState] = useState<Omit<QueryState<Data>, 'refresh'> & { key: string }>();
  /** Requests are numbered, so that a slow response cannot overwrite a newer response. */
  const latestRequest = useRef(0);

  const refresh = useCallback(async (): Promise<void> => {
    const sequence = ++latestRequest.current;
    try {
      const response = await load(JSON.parse(key) as Input);
      if (sequence === latestRequest.current) setState({ key, response, error: null });
    } catch (thrown) {
      if (sequence === latestRequest.current)
        setState((before) => ({
          key,
          response: before?.key === key ? before.response : null,
          error: thrown as ApiError,
        }));
    }
  }, [load, key]);

  usePolling(refresh, everyMs);

  // With a slow poll, one lost response would otherwise leave a part of the page empty for long.
  const error = state?.key === key ? state.error : null;
  useEffect(() => {
    if (error === null || !isTransient(error) || everyMs <= REPEAT_READ_MS) return;
    const timer = window.setTimeout(() => {
      if (!document.hidden) void refresh();
    }, REPEAT_READ_MS);
    return () => clearTimeout(timer);
  }, [error, everyMs, refresh]);

  return {
    response: state?.key === key ? state.response : null,
    error,
    refresh: () => void refresh(),
  };
}

/** The progress and the error of something that the user started. */
export function useAction(done = () => {}) {
  const [busy, setBusy] = useState(false);
  const [error, setError] = useState<ApiError | null>(null);

  // Buttons stay enabled during the work, because a disabled button would lose the focus.
  const run = (work: () => Promise<unknown>): void => {
    if (busy) return;
    setBusy(true);
    setError(null);
    work()
      .finally(() => setBusy(false))
      .then(done, (thrown: unknown) =>
        setError(
          thrown instanceof ApiError ? thrown : new ApiError('internal', (thrown as Error).message),
        ),
      );
  };
  return { busy, error, run, clearError: () => setError(null) };
}
