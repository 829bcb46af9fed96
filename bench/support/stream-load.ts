/**
 * The worker or the web server of bench/streams.ts. Arguments: a Method, a build, and the addresses
 * of the managers. A chunk is the time at which it was produced, which is about as long as a word.
 */
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type * as Quorate from '../../src/index.js';
import { silentLogger } from '../../src/shared/logger.js';
import { serve, waitFor } from '../../test/support/processes.js';

/** `polling` is what examples/ai-agent did in 0.8.0. */
export type Method = 'streams' | 'polling';
export type Request =
  | { readonly type: 'startWorker' }
  | { readonly type: 'openPages'; readonly pages: number; readonly isIdle: boolean }
  | { readonly type: 'closePages' }
  /** These are answered with a delay in milliseconds for each chunk or task. */
  | { readonly type: 'measureChunks'; readonly ms: number }
  | { readonly type: 'measureTasks'; readonly ms: number; readonly callers: number };

interface Draft {
  readonly count: number;
  readonly times: number[];
}

const CHUNK_MS = 20;
const POLL_MS = 200;
/** The draft of the polling example had 2,500 characters. */
const MAX_DRAFT_CHUNKS = 180;

const [method, build, ...managers] = process.argv.slice(2) as [Method, string, ...string[]];
const quorate: typeof Quorate = await import(join(build, 'dist/src/index.js'));
const client = new quorate.QuorateClient({ managers });
let delays: number[] = [];
let readers: Promise<void>[] = [];

const handlers = quorate.defineHandlers({
  echo: () => null,
  async answer(isIdle: boolean, { step, progress, waitForSignal }) {
    await step('model', async ({ emit, signal }) => {
      const startedAt = Date.now();
      const times: number[] = [];
      do {
        times.push(Date.now());
        if (method === 'streams') emit(times.at(-1));
        else progress({ count: times.length, times: times.slice(-MAX_DRAFT_CHUNKS) });
        await sleep(Math.max(0, startedAt + times.length * CHUNK_MS - Date.now()));
      } while (!isIdle && !signal.aborted);
    });
    await waitForSignal('approval');
  },
});

async function* readStream(id: string): AsyncGenerator<number> {
  for await (const event of client.stream<number>(id))
    if (event.type === 'chunk') yield event.value;
}

async function* poll(id: string): AsyncGenerator<number> {
  for (let seen = 0; ; await sleep(POLL_MS)) {
    const { progress, finishedAt } = await client.getTask(id);
    await client.listCheckpoints(id);
    if (finishedAt !== null) return;

    const draft = progress?.data as Draft | undefined;
    if (draft === undefined || draft.count === seen) continue;
    yield* draft.times.slice(seen - draft.count);
    seen = draft.count;
  }
}

/** Resolves when every page has had its first chunk. */
async function openPages(pages: number, isIdle: boolean): Promise<void> {
  const begun = new Set<string>();
  readers = Array.from({ length: pages }, async (_, index) => {
    // Real pages do not poll in step with each other.
    await sleep((index * POLL_MS) / pages);
    const { id } = await client.submit('answer', isIdle);
    for await (const time of method === 'streams' ? readStream(id) : poll(id)) {
      begun.add(id);
      delays.push(Date.now() - time);
    }
  });

  const haveBegun = async () => begun.size === pages || null;
  await waitFor('the first chunks', haveBegun, 60_000, () => `${begun.size} have arrived`);
}

async function measureTasks(ms: number, callers: number): Promise<number[]> {
  const endAt = performance.now() + ms;
  const durations: number[] = [];
  const call = async (): Promise<void> => {
    for (let at = performance.now(); at < endAt; at = performance.now()) {
      await client.run('echo', null);
      durations.push(performance.now() - at);
    }
  };

  await Promise.all(Array.from({ length: callers }, call));
  return durations;
}

serve<Request, number[]>(async (request) => {
  switch (request.type) {
    case 'startWorker': {
      const options = { nodeId: 'w', capacity: { slots: 1000 }, dataDir: null };
      await new quorate.Worker({ ...options, managers, handlers, logger: silentLogger }).start();
      return [];
    }
    case 'openPages':
      await openPages(request.pages, request.isIdle);
      return [];
    case 'closePages':
      await client.cancelTasks({ state: 'unfinished' });
      await Promise.all(readers);
      return [];
    case 'measureChunks':
      delays = [];
      await sleep(request.ms);
      return delays;
    case 'measureTasks':
      return measureTasks(request.ms, request.callers);
  }
});
