/**
 * The worker or the web server of bench/streams.ts. Arguments: a Method, a build, and the addresses
 * of the managers. A chunk is the time at which it was produced, which is about as long as a word.
 */
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { EventEmitter, once } from 'node:events';
import { setImmediate as nextTurn, setTimeout as sleep } from 'node:timers/promises';
import { silentLogger } from '../../src/shared/logger.ts';
import { serve, waitFor } from '../../test/support/processes.ts';
import { importPackage } from './package.ts';

/** With `polling`, each page polls its task's progress and checkpoints instead of a stream. */
export type Method = 'streams' | 'polling';
/** After its first chunk, an answer emits nothing, a chunk every 20 ms, or chunks on request. */
export type Pace = 'idle' | 'steady' | 'lockstep';
export type Request =
  | { readonly type: 'startWorker' }
  | { readonly type: 'openPages'; readonly pages: number; readonly pace: Pace }
  | { readonly type: 'closePages' }
  /** Makes each answer in lockstep emit this many chunks. */
  | { readonly type: 'emit'; readonly chunks: number }
  /** Is answered when the open pages have got this many chunks in all. */
  | { readonly type: 'awaitChunks'; readonly chunks: number }
  | { readonly type: 'startAgent'; readonly dataDir: string }
  | { readonly type: 'runSleeps'; readonly steps: number }
  /** These are answered with a delay in milliseconds for each chunk or task. */
  | { readonly type: 'measureReplies'; readonly steps: number }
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
const CHAT_MESSAGES = 3;
const COMPUTE_SLICE_MS = 5;

const [method, build, ...managers] = process.argv.slice(2) as [Method, string, ...string[]];
const quorate = await importPackage(build, 'index');
let client = new quorate.QuorateClient({ managers });
let delays: number[] = [];
let readers: Promise<void>[] = [];
const pageEvents = new EventEmitter();
const lockstepEmitters = new Set<(chunk: number) => void>();

/** The value of a step, with about 1 KiB. */
const createValue = (): string => Array.from({ length: 28 }, () => randomUUID()).join();

let tick: Promise<void> | null = null;

/** All answers share one timer, because a timer for each chunk would cost more than the streams. */
function waitForTick(): Promise<void> {
  tick ??= sleep(CHUNK_MS).then(() => {
    tick = null;
  });
  return tick;
}

const handlers = quorate.defineHandlers({
  echo: () => null,
  async answer(pace: Pace, { step, progress, waitForSignal }) {
    await step('model', async ({ emit, signal }) => {
      const startedAt = Date.now();
      const times: number[] = [];
      do {
        const dueChunks = 1 + Math.floor((Date.now() - startedAt) / CHUNK_MS);
        while (times.length < dueChunks) {
          times.push(Date.now());
          if (method === 'streams') emit(times.at(-1));
          else progress({ count: times.length, times: times.slice(-MAX_DRAFT_CHUNKS) });
        }
        await waitForTick();
      } while (pace === 'steady' && !signal.aborted);
    });
    await waitForSignal('approval');
  },
  lockstep: (_: Pace, { step }) =>
    step('model', async ({ emit, signal }) => {
      emit(Date.now());
      lockstepEmitters.add(emit);
      await once(signal, 'abort');
      lockstepEmitters.delete(emit);
    }),
  // A run that has read its `epoch` is never kept, so each message causes a replay, as it does after
  // a pause of a minute.
  async chat(steps: number, { step, waitForSignal, epoch: _ }) {
    // These steps are parallel only to get a long history quickly.
    await Promise.all(Array.from({ length: steps }, (_, at) => step(`step ${at}`, createValue)));
    await step('greet', ({ emit }) => emit(0));
    for (let at = 0; at < CHAT_MESSAGES; at++) {
      const message = await waitForSignal<number>('message');
      await step(`reply ${at}`, ({ emit }) => emit(message));
    }
  },
  async compute(_: null, { signal }) {
    while (!signal.aborted) {
      const yieldAt = performance.now() + COMPUTE_SLICE_MS;
      while (performance.now() < yieldAt);
      await nextTurn();
    }
  },
  async sleeps(steps: number, context) {
    for (let at = 0; at < steps; at++) {
      await context.step(`step ${at}`, createValue);
      await context.sleep(`sleep ${at}`, 1);
    }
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
async function openPages(pages: number, pace: Pace): Promise<void> {
  delays = [];
  const begun = new Set<string>();
  readers = Array.from({ length: pages }, async (_, index) => {
    // Real pages do not poll in step with each other.
    await sleep((index * POLL_MS) / pages);
    const { id } = await client.submit(pace === 'lockstep' ? 'lockstep' : 'answer', pace);
    for await (const time of method === 'streams' ? readStream(id) : poll(id)) {
      begun.add(id);
      delays.push(Date.now() - time);
      pageEvents.emit('chunk');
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

/** The times from a message to the first chunk of its reply, while another job computes. */
async function measureReplies(steps: number): Promise<number[]> {
  const { id } = await client.submit('chat', steps);
  const chunks = readStream(id);
  await chunks.next();
  const other = await client.submit('compute', null);

  const isSuspended = async () => (await client.getTask(id)).state === 'pending' || null;
  const durations: number[] = [];
  for (let message = 1; message <= CHAT_MESSAGES; message++) {
    await waitFor('the suspension of the chat', isSuspended, 60_000, () => 'it is not pending');
    const sentAt = performance.now();
    await client.signal(id, 'message', message);
    assert.equal((await chunks.next()).value, message);
    durations.push(performance.now() - sentAt);
  }

  await client.cancel(other.id);
  await Promise.all([client.waitFor(other.id), chunks.next()]);
  return durations;
}

serve<Request, number[]>(async (request) => {
  switch (request.type) {
    case 'startWorker': {
      const options = { nodeId: 'w', capacity: { slots: 2000 }, dataDir: null };
      await new quorate.Worker({ ...options, managers, handlers, logger: silentLogger }).start();
      return [];
    }
    case 'openPages':
      await openPages(request.pages, request.pace);
      return [];
    case 'closePages':
      await client.cancelTasks({ state: 'unfinished' });
      await Promise.all(readers);
      return [];
    case 'emit':
      for (const emit of lockstepEmitters)
        for (let count = 0; count < request.chunks; count++) emit(Date.now());
      return [];
    case 'awaitChunks':
      while (delays.length < request.chunks) await once(pageEvents, 'chunk');
      return [];
    case 'startAgent': {
      const { startAgent } = await importPackage(build, 'agent');
      ({ client } = await startAgent({ dataDir: request.dataDir, handlers }));
      return [];
    }
    case 'runSleeps':
      await client.run('sleeps', request.steps);
      return [];
    case 'measureReplies':
      return measureReplies(request.steps);
    case 'measureChunks':
      delays = [];
      await sleep(request.ms);
      return delays;
    case 'measureTasks':
      return measureTasks(request.ms, request.callers);
  }
});
