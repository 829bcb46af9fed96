/**
 * Tasks whose steps hold dates and bytes. A task must get its values in the same form in every round,
 * whichever releases have stored and read them. Their effects in a file decide the test.
 * Their inputs and results are large, so each encoding of one release meets the other release.
 */
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { QuorateClient } from '../../../src/client/index.ts';
import type { Test } from '../../support/exact-tap.ts';
import { type Release, readReleaseNumber } from './machine.ts';
import type { DiaryInput, ValueEffect } from './value-handlers.ts';
import { poll } from './workload.ts';

const FORMS = [
  '{ at: 1970-01-01T00:00:00.000Z, file: <Buffer 00 ff>, samples: Int16Array(2) [ -1, 2 ] }',
  '<Buffer 00 ff>',
  'undefined',
];

const COVER = Array.from({ length: 2000 }, (_, n) => Math.sin(n)).join();

/** With this many steps, a worker keeps the handler's run while the task waits. */
const LONG_HISTORY = 40;
/** The garbage collector may take a kept run at any time, so one replay proves nothing. */
const MAX_ROUNDS_UNTIL_KEPT = 10;

interface Diary {
  readonly id: string;
  readonly isLong: boolean;
  /** The release on which each round must have run. */
  readonly rounds: Release[];
}

/** Reads the effects of all machines below `folder`. */
export function readValueFile(folder: string): string {
  const path = join(folder, 'value-effects');
  return existsSync(path) ? readFileSync(path, 'utf8') : '';
}

export class ValueWorkload {
  client: QuorateClient;
  readonly #readFile: () => string;
  readonly #diaries: Diary[] = [];

  constructor(client: QuorateClient, readFile: () => string) {
    this.client = client;
    this.#readFile = readFile;
  }

  #listEffects({ id }: Diary): ValueEffect[] {
    const lines = this.#readFile().split('\n').slice(0, -1);
    const effects: ValueEffect[] = lines.map((line) => JSON.parse(line));
    return effects.filter(({ taskId }) => taskId === id).sort((a, b) => a.round - b.round);
  }

  #untilSuspended({ id, rounds }: Diary): Promise<unknown> {
    return poll(`round ${rounds.length} of ${id}`, async () => {
      const checkpoints = await this.client.listCheckpoints(id);
      const { state, pendingReason, result } = await this.client.getTask(id);
      if (state === 'failed') throw new Error(`${id} has failed: ${result?.error}`);
      const isWaiting = checkpoints.some(({ name }) => name === `after ${rounds.length}`);
      return isWaiting && pendingReason === 'suspended';
    });
  }

  #signal({ id, rounds }: Diary, value: unknown = Uint8Array.of(0, 255)): Promise<unknown> {
    return this.client.signal(id, `after ${rounds.length}`, value);
  }

  async #playRound(diary: Diary, release: Release): Promise<void> {
    await this.#signal(diary);
    diary.rounds.push(release);
    await this.#untilSuspended(diary);
  }

  /** Starts a short and a long task. The workers that can take them must run `release`. */
  async begin(release: Release): Promise<void> {
    // A new client begins with Brotli, and uses zstd only after the response to such a submit.
    for (const isLong of [false, true]) {
      const input: DiaryInput = { emptySteps: isLong ? LONG_HISTORY : 0, cover: COVER };
      const { id } = await this.client.submit('diary', input);
      const diary = { id, isLong, rounds: [release] };
      this.#diaries.push(diary);
      await this.#untilSuspended(diary);
    }
  }

  /** Plays one more round of each task. The workers that can take them must run `release`. */
  async advance(t: Test, release: Release): Promise<void> {
    await Promise.all(this.#diaries.map((diary) => this.#playRound(diary, release)));
    this.#judge(t, `a round on the ${release} release`);
  }

  /** Plays the long tasks on new workers, until each task has continued without a replay. */
  async advanceKeptRuns(t: Test): Promise<void> {
    const isKept = async (diary: Diary): Promise<boolean> => {
      for (let count = 0; count < MAX_ROUNDS_UNTIL_KEPT; count++) {
        const before = this.#listEffects(diary).at(-1);
        await this.#playRound(diary, 'new');
        if (this.#listEffects(diary).at(-1)?.runId === before?.runId) return true;
      }
      return false;
    };

    const kept = await Promise.all(this.#diaries.filter(({ isLong }) => isLong).map(isKept));
    t.same([...new Set(kept)], [true], `${kept.length} long handlers continue without a replay`);
    this.#judge(t, 'the rounds of kept runs');
  }

  /** Lets every task end. */
  async finish(t: Test): Promise<void> {
    const finishOne = async (diary: Diary) => {
      await this.#signal(diary, 'end');
      const { state, result, attempts } = await this.client.waitFor(diary.id, { timeout: '5m' });
      const failures = attempts.filter(({ outcome }) => outcome === 'failed' || outcome === 'lost');
      return { state, value: result?.value, failures };
    };

    t.same(
      await Promise.all(this.#diaries.map(finishOne)),
      this.#diaries.map(({ rounds }) => ({
        state: 'succeeded',
        value: { round: rounds.length, cover: COVER },
        failures: [],
      })),
    );
    this.#judge(t, 'the end');
  }

  /** Each step must have run once, on the expected release, and must have seen only the right forms. */
  #judge(t: Test, what: string): void {
    const found = this.#diaries.map((diary) => {
      const effects = this.#listEffects(diary);
      return {
        id: diary.id,
        steps: effects.map(({ name, round, version }) => `${name} ${round} on ${version}`),
        forms: [...new Set(effects.flatMap(({ forms }) => forms))],
      };
    });

    const expected = this.#diaries.map(({ id, rounds }) => ({
      id,
      steps: rounds.flatMap((release, index) =>
        ['write', 'read'].map((name) => `${name} ${index + 1} on ${readReleaseNumber(release)}`),
      ),
      // The value of the step `read` is first seen in the second round.
      forms: FORMS.slice(0, rounds.length > 1 ? 3 : 2),
    }));
    t.same(found, expected, `${found.length} tasks have kept the forms of their values: ${what}`);
  }
}
