import { type Clock, pause } from '../../shared/clock.ts';

/** This is less than the transport's 256 connections, so that some remain for short requests. */
const MAX_LONG_POLLS = 200;
const MIN_PAUSE_MS = 1000;
const MAX_PAUSE_MS = 10_000;
/**
 * The pauses grow with the number of followers, so that the managers do not get ever more requests.
 */
const PAUSE_PER_FOLLOWER_MS = 5;

/**
 * Limits the long polls with which one client follows the output of tasks.
 *
 * Suppose that a client follows 300 quiet logs, and then one busy log. If every follower held a
 * connection, the busy log would have to wait until a quiet poll has ended. Therefore only the
 * first followers get long polls. The others ask without waiting, and pause if there was nothing
 * new.
 */
export class Followers {
  readonly #clock: Clock;
  #longPolls = 0;
  #pausing = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Fetches the next page. `mayWait` tells `fetchPage` whether its request may be a long poll. */
  async poll<Page>(
    fetchPage: (mayWait: boolean) => Promise<Page>,
    hasNews: (page: Page) => boolean,
    signal: AbortSignal | undefined,
  ): Promise<Page> {
    if (this.#longPolls < MAX_LONG_POLLS) {
      this.#longPolls++;
      return fetchPage(true).finally(() => this.#longPolls--);
    }

    const page = await fetchPage(false);
    if (hasNews(page)) return page;

    this.#pausing++;
    const pauseMs = Math.max(MIN_PAUSE_MS, this.#pausing * PAUSE_PER_FOLLOWER_MS);
    await pause(this.#clock, Math.min(pauseMs, MAX_PAUSE_MS), signal).finally(
      () => this.#pausing--,
    );
    return page;
  }
}
