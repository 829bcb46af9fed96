/*
 * Loads the groups of the Failures page. A manager returns the failures page by page, newest first,
 * and the browser adds the pages up. At first a search has a budget of one *round*. When the user
 * clicks "Search further", the search starts again with more rounds.
 */
import { useEffect, useState } from 'preact/hooks';
import { type ErrorGroup, ErrorGroupTotals } from '../../../model/tasks/error-groups.ts';
import type { QueryOf } from '../../../protocol/http.ts';
import { type ApiError, callApi, sleep } from '../../api.ts';
import { untilVisible } from '../../hooks.ts';
import { clusterNow } from '../../text.ts';
import { type Filter, toApiQuery } from '../tasks/filter.ts';
import { type Axis, toAxis } from './trend.tsx';

/** One round of a search ends after this many failures or requests. */
const MAX_FAILURES = 5000;
const MAX_REQUESTS = 100;
/** A search of many requests is repeated less often, so that an open page adds little load. */
const POLL_MS_PER_REQUEST = 5000;

export interface FoundGroups {
  readonly groups: readonly ErrorGroup[];
  readonly count: number;
  /** False if older tasks were not searched. */
  readonly isComplete: boolean;
  readonly requests: number;
  readonly axis: Axis;
  /** When the search began. */
  readonly at: number;
}

async function search(filter: Filter, rounds: number, signal: AbortSignal): Promise<FoundGroups> {
  const at = clusterNow();
  const totals = new ErrorGroupTotals(Number.POSITIVE_INFINITY);
  const query = toApiQuery(filter) as QueryOf<'listFailures'>;

  for (let requests = 1; ; requests++) {
    const { groups, cursor } = await callApi('listFailures', { query });
    for (const group of groups) totals.add(group);

    const isEnough = totals.count >= rounds * MAX_FAILURES || requests >= rounds * MAX_REQUESTS;
    if (cursor === null || isEnough || signal.aborted)
      return { ...summarize(totals, query, cursor === null), requests, at };
    query.cursor = cursor;
  }
}

function summarize(totals: ErrorGroupTotals, query: QueryOf<'listFailures'>, isComplete: boolean) {
  const groups = totals.list();
  const oldestAt = groups.reduce((at, group) => Math.min(at, group.firstSeenAt), clusterNow());
  // The clock of this page may be a little behind that of the cluster.
  const nowMs = groups.reduce((at, group) => Math.max(at, group.lastSeenAt), clusterNow());
  const untilAt = Math.min(nowMs, Number(query.until ?? nowMs));
  const searchedSince = isComplete ? Number(query.since ?? 0) : oldestAt;

  const axis = toAxis(oldestAt, untilAt, searchedSince);
  return { groups, count: totals.count, isComplete, axis };
}

/** The groups that match the filter, kept up to date. `found` stays while later searches fail. */
export function useErrorGroups(filter: Filter) {
  const [found, setFound] = useState<FoundGroups | null>(null);
  const [error, setError] = useState<ApiError | null>(null);
  const [isSearching, setSearching] = useState(true);
  // Each new object restarts the search, even if the number of rounds is the same.
  const [depth, setDepth] = useState({ rounds: 1 });

  useEffect(() => {
    const controller = new AbortController();
    const { signal } = controller;

    const poll = async (): Promise<void> => {
      while (!signal.aborted) {
        const result = await search(filter, depth.rounds, signal).catch((error: ApiError) => error);
        if (signal.aborted) return;

        const hasFailed = result instanceof Error;
        if (!hasFailed) setFound(result);
        setError(hasFailed ? result : null);
        setSearching(false);

        await sleep((hasFailed ? 1 : result.requests) * POLL_MS_PER_REQUEST);
        await untilVisible();
      }
    };

    setSearching(true);
    void poll();
    return () => controller.abort();
  }, [filter, depth]);

  return {
    found,
    error,
    isSearching,
    refresh: (): void => setDepth({ ...depth }),
    searchFurther: (): void => setDepth({ rounds: depth.rounds * 4 }),
  };
}
