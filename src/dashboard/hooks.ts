import { useCallback, useEffect, useRef, useState } from 'preact/hooks';
import type { AnswerOf } from '../protocol/http.js';
import type { AnsweringRoute } from '../protocol/routes.js';
import { ask, type Given, Refused } from './api.js';

export interface Asked<Answer> {
  /** The last answer, or null before the first. It is kept while later requests fail. */
  readonly answer: Answer | null;
  /** The error of the last request, or null if it succeeded. */
  readonly error: Refused | null;
  again(): void;
}

/**
 * Waits until the page is visible. Browsers limit the connections to one manager over all tabs, so
 * hidden pages use none.
 */
export const untilSeen = async (): Promise<void> => {
  while (document.hidden)
    await new Promise((resolve) =>
      document.addEventListener('visibilitychange', resolve, { once: true }),
    );
};

/** Calls `work` now, and then every `everyMs` while the page is visible. 0: only once. */
export function useRepeated(work: () => Promise<unknown>, everyMs: number): void {
  useEffect(() => {
    let timer = 0;
    let over = false;
    const turn = async (): Promise<void> => {
      clearTimeout(timer);
      if (!document.hidden) await work();
      if (!over && everyMs > 0) timer = window.setTimeout(turn, everyMs);
    };
    const seen = (): void => {
      if (!document.hidden) void turn();
    };
    void turn();
    document.addEventListener('visibilitychange', seen);
    return () => {
      over = true;
      clearTimeout(timer);
      document.removeEventListener('visibilitychange', seen);
    };
  }, [work, everyMs]);
}

/** Calls the API, and repeats it every `everyMs`. */
export function useAnswer<Name extends AnsweringRoute>(
  name: Name,
  given: Given<Name>,
  everyMs: number,
): Asked<AnswerOf<Name>> {
  const key = JSON.stringify(given);
  const [state, setState] = useState<{
    readonly key: string;
    readonly answer: AnswerOf<Name> | null;
    readonly error: Refused | null;
  }>({
    key,
    answer: null,
    error: null,
  });
  const latest = useRef(0);
  const again = useCallback(async (): Promise<void> => {
    const turn = ++latest.current;
    try {
      const answer = await ask(name, JSON.parse(key) as Given<Name>);
      if (turn === latest.current) setState({ key, answer, error: null });
    } catch (error) {
      if (turn === latest.current)
        setState((before) => ({
          key,
          answer: before.key === key ? before.answer : null,
          error: error as Refused,
        }));
    }
  }, [name, key]);
  useRepeated(again, everyMs);
  return {
    answer: state.key === key ? state.answer : null,
    error: state.key === key ? state.error : null,
    again: () => void again(),
  };
}

/** The progress and the error of something that the user started. */
export function useAction(done: () => void): {
  readonly busy: boolean;
  readonly error: string | null;
  run(work: () => Promise<unknown>): void;
} {
  const [state, setState] = useState<{ readonly busy: boolean; readonly error: string | null }>({
    busy: false,
    error: null,
  });
  return {
    ...state,
    run: (work) => {
      setState({ busy: true, error: null });
      work().then(
        () => {
          setState({ busy: false, error: null });
          done();
        },
        (error: unknown) =>
          setState({
            busy: false,
            error: error instanceof Refused ? error.message : String(error),
          }),
      );
    },
  };
}
