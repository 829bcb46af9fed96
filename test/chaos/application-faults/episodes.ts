/**
 * Causes the troubles of a plan, at most two at a time. Whenever none is left, an episode is over,
 * and the site must recover before the next begins.
 */
import { sleep, systemClock } from '../../../src/shared/clock.ts';
import {
  type Episode,
  isComplete,
  measureRecovery,
  type Span,
} from '../../support/bookshop/verdict.ts';
import { startViews, type Visit, type Visitors } from '../../support/bookshop/visitors.ts';
import { isDeploy, isRollout, type Trouble } from './plan.ts';
import { log } from './report.ts';
import type { Site } from './site.ts';
import { CAUSES } from './troubles.ts';

/** The site serves again when it has accepted this many orders in a row. */
const STREAK = 8;
const MAX_REPEATS = 10;
const REPEAT_DELAY_MS = 5000;
/** How long after its last excuse the judge stops waiting for a recovery. */
const GIVE_UP_MS = 90_000;

async function cause(site: Site, seed: number, { name, variant }: Trouble): Promise<Span> {
  const startMs = performance.now();
  const note = (text: string): void => log(`${name}: ${text}`);
  let repeats = 0;
  const operate = async (script: string, expected?: RegExp): Promise<void> => {
    for (const line of script.split('\n'))
      for (;;) {
        const error = await site.run(line).then(
          () => null,
          ({ message }: Error) => message,
        );
        if (error === null && expected) throw new Error(`${line} should have failed`);
        if (error === null || expected?.test(error)) break;
        if (++repeats > MAX_REPEATS) throw new Error(error);
        note(`the operator repeats ${error}`);
        await sleep(systemClock, REPEAT_DELAY_MS);
      }
  };
  const choose = <T>(forms: readonly T[]): T => forms[variant % forms.length] as T;

  note('begins');
  await CAUSES[name]({ site, seed, choose, note, operate });
  note('has ended');
  return { name, startMs, endMs: performance.now(), repeats };
}

/** Whether a documented rule holds work back: a quarantine, or the pause of a slowed node. */
async function isPaused({ cluster: { client } }: Site): Promise<boolean> {
  const tasks = await client.listTasks({ state: 'pending', limit: 200 });
  return tasks.some(
    ({ quarantinedUntil, pendingReason }) =>
      quarantinedUntil > Date.now() || pendingReason === 'nodeSlowed',
  );
}

/** Waits until new orders are accepted, and then until those and all earlier ones are complete. */
async function recover(site: Site, visitors: Visitors, spans: Span[]): Promise<Episode> {
  const endMs = Math.max(...spans.map((span) => span.endMs));
  const episode = { spans, requests: [], recoveredMs: endMs, pausedMs: 0 };
  const isAccepted = ({ failure }: Visit): boolean => failure === null;
  let due: Visit[] | null = null;
  const hasRecovered = async (): Promise<boolean> => {
    const latest = visitors.ended.filter(({ startMs }) => startMs > endMs).slice(-STREAK);
    if (latest.filter(isAccepted).length === STREAK) due ??= visitors.ended.filter(isAccepted);
    if (due === null) return false;
    const orders = await site.readOrders();
    return due.every((visit) => isComplete(visit, orders, site.mails));
  };

  let isOver = false;
  const watchPauses = async (): Promise<void> => {
    for (; !isOver; await sleep(systemClock, 1000))
      if (await isPaused(site).catch(() => false)) episode.pausedMs = performance.now();
  };
  void watchPauses();

  while (!isOver) {
    await sleep(systemClock, 500);
    const isRecovered = await hasRecovered().catch(() => false);
    episode.recoveredMs = performance.now();
    const { tookMs, backoffMs, pauseMs } = measureRecovery(episode);
    isOver = isRecovered || tookMs > Math.max(backoffMs, pauseMs) + GIVE_UP_MS;
  }

  log(`the recovery has taken ${((episode.recoveredMs - endMs) / 1000).toFixed(1)} s`);
  return { ...episode };
}

export async function runEpisodes(
  site: Site,
  visitors: Visitors,
  seed: number,
  plan: readonly Trouble[],
): Promise<Episode[]> {
  const episodes: Episode[] = [];
  const running = new Map<Trouble, Promise<Span>>();
  let spans: Promise<Span>[] = [];
  let stopViews: ReturnType<typeof startViews> | null = null;

  const endEpisode = async (next?: Trouble): Promise<void> => {
    const episode = await recover(site, visitors, await Promise.all(spans));
    // Instances that are still being replaced belong to the episode that has caused it.
    const neighbours = [...episode.spans.slice(-1), ...(next ? [next] : [])];
    if (neighbours.some(({ name }) => isDeploy(name))) await site.settle();
    const requests = await Promise.all([visitors.take(), stopViews?.() ?? []]);
    episodes.push({ ...episode, requests: requests.flat() });
    spans = [];
  };

  for (const trouble of plan) {
    const delay = trouble.delayMs === null ? [] : [sleep(systemClock, trouble.delayMs)];
    await Promise.race([Promise.all(spans), ...delay]);
    const mustWait = (): boolean =>
      running.size === 2 ||
      (isRollout(trouble.name) && [...running.keys()].some(({ name }) => isRollout(name)));
    while (mustWait()) await Promise.race(running.values());
    if (running.size === 0 && spans.length > 0) await endEpisode(trouble);

    void stopViews?.();
    const isLoneDeploy = spans.length === 0 && isDeploy(trouble.name);
    stopViews = isLoneDeploy ? startViews((path) => site.browse(path)) : null;

    const span = cause(site, seed, trouble).finally(() => running.delete(trouble));
    running.set(trouble, span);
    spans.push(span);
  }

  await endEpisode();
  return episodes;
}
