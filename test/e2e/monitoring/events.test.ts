/** Reads events while real leaders are killed, and compares them with the record of changes. */

import {
  type AuditEvent,
  type EventView,
  QuorateClient,
  type QuorateClientOptions,
} from '../../../src/client/index.ts';
import { TestCluster } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(300_000);

const TASKS = 150;

/**
 * Reads from the start of the record. Occasionally disconnects, like a restarted program, and
 * resumes after its last event.
 */
class Reader {
  readonly events: EventView[] = [];
  succeeded = 0;
  readonly #options: QuorateClientOptions;
  readonly #stop = new AbortController();
  readonly done: Promise<void>;

  constructor(options: QuorateClientOptions, eventsPerConnection: number) {
    this.#options = options;
    this.done = this.#read(eventsPerConnection);
    this.done.catch(() => {});
  }

  async #read(eventsPerConnection: number): Promise<void> {
    while (!this.#stop.signal.aborted) {
      const client = new QuorateClient({ ...this.#options, requestTimeout: 90_000 });
      const last = this.events.at(-1);
      try {
        let left = eventsPerConnection;
        for await (const event of client.events({
          signal: this.#stop.signal,
          ...(last === undefined ? { since: 0 } : { after: last.cursor }),
        })) {
          this.events.push(event);
          if (event.type === 'task.succeeded') this.succeeded += 1;
          if (--left === 0) break;
        }
      } catch (error) {
        if (!this.#stop.signal.aborted) throw error;
      } finally {
        await client.close();
      }
    }
  }

  async stop(): Promise<void> {
    this.#stop.abort();
    await this.done;
  }
}

const formatPosition = ({ revision, index }: AuditEvent): string => `${revision}.${index}`;

t.test(
  'readers on every manager miss no event and get none twice while leaders are killed',
  async (t) => {
    const cluster = await TestCluster.start(t);

    // The first reader uses all managers, and reconnects every 97 events. The others use one each.
    const readers = cluster.local.addresses.map((address, index, all) =>
      index === 0
        ? new Reader({ managers: all, ...cluster.local.credentials }, 97)
        : new Reader(
            { managers: [address], ...cluster.local.credentials },
            Number.POSITIVE_INFINITY,
          ),
    );

    const submit = async (tag: string): Promise<void> => {
      const tasks = Array.from({ length: TASKS }, (_, index) => ({
        id: `${tag}-${index}`,
        run: { type: 'handler' as const, name: 'digest', input: { text: tag } },
        maxAttempts: 1000,
      }));
      for (const { id, error } of await cluster.client.submitMany(tasks)) t.equal(error, null, id);
    };

    // Each round kills the leader once every reader has seen a third of the round's tasks succeed.
    for (const round of [1, 2]) {
      const enough = (round - 1) * TASKS + TASKS / 3;
      await submit(`round-${round}`);
      await waitFor('every reader to be in the middle of it', () =>
        readers.every(({ succeeded }) => succeeded >= enough),
      );
      const { serverId } = await cluster.killLeader();
      await waitFor(
        'every reader to resume after the kill',
        () => readers.every(({ succeeded }) => succeeded >= round * TASKS),
        () => readers.map(({ succeeded }) => succeeded).join(),
      );
      await cluster.restart(serverId);
    }
    await cluster.settle();

    // The audit record comes newest first. Each reader must have seen exactly its events.
    const record: AuditEvent[] = [];
    for await (const change of cluster.client.listAuditEvents()) record.push(change);
    record.reverse();
    t.equal(record.filter(({ type }) => type === 'task.succeeded').length, 2 * TASKS);

    for (const [index, reader] of readers.entries()) {
      await waitFor(
        `reader ${index} to come to the end`,
        () => reader.events.length >= record.length,
        () => `${reader.events.length} of ${record.length}`,
      );
      await reader.stop();
      t.strictSame(
        reader.events.slice(0, record.length).map(formatPosition),
        record.map(formatPosition),
        `reader ${index}: none is missing, and none came twice`,
      );
      t.strictSame(
        reader.events.slice(0, record.length).map(({ cursor: _, ...change }) => change),
        record,
        `reader ${index}: the events are identical`,
      );
    }

    // The commands `events` and `audit` read the same record.
    const ofOneTask = await cluster.cli('events', '--since', '1h', '--task', 'round-1-7', '--json');
    t.strictSame(
      ofOneTask.stdout
        .trim()
        .split('\n')
        .map((line) => formatPosition(JSON.parse(line) as AuditEvent)),
      record.filter(({ id }) => id === 'round-1-7').map(formatPosition),
    );

    t.notMatch((await cluster.cli('audit')).stdout, /round-/, 'submits are not listed');
    t.match(await cluster.cli('nodes', 'drain', 'w1'), { code: 0 });
    // `first` is the name of the admin's token.
    t.match(await cluster.cli('audit'), {
      code: 0,
      stdout: /first +setDraining +node w1 +- +ready +draining/,
    });
    t.strictSame(await cluster.stop(), [], 'every process ended cleanly');
  },
);
