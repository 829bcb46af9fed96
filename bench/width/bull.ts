/** BullMQ on one Redis that syncs every write. */
import { execFileSync } from 'node:child_process';
import type { EventEmitter } from 'node:events';
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { must } from '../../src/model/util/invariant.ts';
import { packageRoot } from '../../test/support/package-root.ts';
import { freePorts, remove, temporary } from '../../test/support/processes.ts';
import { type Redis, startRedis } from '../support/redis.ts';
import { type Order, order, times, until } from './rows.ts';

// The peers' packages are not installed when types are checked, so this file declares what it uses.
interface Closable extends EventEmitter {
  close(): Promise<void>;
}

export interface Job {
  readonly data: Order;
  log(line: string): Promise<unknown>;
  updateProgress(progress: number): Promise<void>;
  waitUntilFinished(events: QueueEvents): Promise<unknown>;
}

export interface Queue extends Closable {
  readonly name: string;
  add(name: string, data: unknown): Promise<Job>;
  addBulk(jobs: object[]): Promise<Job[]>;
  clean(graceMs: number, limit: number, state: string): Promise<unknown>;
  drain(): Promise<void>;
  exportPrometheusMetrics(): Promise<string>;
  getCompletedCount(): Promise<number>;
  getJob(id: string): Promise<Job>;
  getJobCountByTypes(...states: string[]): Promise<number>;
  getJobCounts(): Promise<unknown>;
  getJobLogs(id: string, from: number, to: number): Promise<{ count: number }>;
  getJobs(states: string[], from: number, to: number): Promise<Job[]>;
  getJobSchedulers(from?: number, to?: number): Promise<unknown>;
  obliterate(options: { count: number }): Promise<void>;
  promoteJobs(options: { count: number }): Promise<void>;
  retryJobs(options: { count: number }): Promise<void>;
  upsertJobScheduler(id: string, repeat: object): Promise<unknown>;
}

export interface QueueEvents extends Closable {
  waitUntilReady(): Promise<unknown>;
}

interface FlowProducer extends Closable {
  add(flow: object): Promise<unknown>;
}

interface RedisClient {
  rpush(key: string, items: string[]): Promise<number>;
  xrange(key: string, ...range: (string | number)[]): Promise<[id: string, fields: string[]][]>;
  disconnect(): void;
}

/** A function, or the path of a module for BullMQ's threads. */
type Processor = ((job: Job) => Promise<unknown>) | string;

interface Library {
  readonly Queue: new (name: string, options: object) => Queue;
  readonly QueueEvents: new (name: string, options: object) => QueueEvents;
  readonly FlowProducer: new (options: object) => FlowProducer;
  readonly Worker: new (name: string, processor: Processor, options: object) => Closable;
}

export const PEERS_FOLDER = join(packageRoot(), 'bench/peers');
const loadPeer = createRequire(join(PEERS_FOLDER, 'package.json'));

/** The text of a program that does a command's job. It must run in PEERS_FOLDER. */
export const writeProgram = (queue: string, code: string, connection: object): string => `
import { readFileSync, writeSync } from 'node:fs';
import { FlowProducer, Queue, QueueEvents } from 'bullmq';
import { Redis } from 'ioredis';
const connection = ${JSON.stringify(connection)};
const queue = new Queue(${JSON.stringify(queue)}, { connection });
const toLine = (item) => (typeof item === 'string' ? item : JSON.stringify(item)) + '\\n';
const print = (items) => writeSync(1, items.map(toLine).join(''));
${code}
await queue.close();`;

export class Bull {
  readonly connection: object;
  readonly tlsConnection: object;
  readonly #library: Library = loadPeer('bullmq');
  readonly #redis: Redis;
  readonly #opened: Closable[] = [];
  #queues = 0;

  private constructor(redis: Redis, tlsPort: number, ca: string) {
    this.#redis = redis;
    this.connection = { host: '127.0.0.1', port: redis.port };
    this.tlsConnection = { host: '127.0.0.1', port: tlsPort, tls: { ca } };
  }

  static async start(): Promise<Bull> {
    const directory = temporary('redis-tls');
    const [key, certificate] = [join(directory, 'key.pem'), join(directory, 'certificate.pem')];
    const kind = '-x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'.split(' ');
    const subject = ['-subj', '/CN=redis', '-addext', 'subjectAltName=IP:127.0.0.1'];
    execFileSync('openssl', ['req', ...kind, ...subject, '-keyout', key, '-out', certificate], {
      stdio: 'ignore',
    });

    const [tlsPort] = (await freePorts(1)) as [number];
    const files = ['--tls-cert-file', certificate, '--tls-key-file', key];
    const redis = await startRedis([
      '--tls-port',
      `${tlsPort}`,
      '--tls-auth-clients',
      'no',
      ...files,
    ]);
    const ca = readFileSync(certificate, 'utf8');
    remove(directory);

    return new Bull(must(redis, 'redis-server is installed'), tlsPort, ca);
  }

  async close(): Promise<void> {
    await Promise.allSettled(this.#opened.map((item) => item.close()));
    await this.#redis.stop();
  }

  queue(name = `q${++this.#queues}`, options: object = {}): Queue {
    return this.#keep(new this.#library.Queue(name, { connection: this.connection, ...options }));
  }

  async events({ name }: Queue): Promise<QueueEvents> {
    const events = this.#keep(new this.#library.QueueEvents(name, { connection: this.connection }));
    await events.waitUntilReady();
    return events;
  }

  flows(): FlowProducer {
    return this.#keep(new this.#library.FlowProducer({ connection: this.connection }));
  }

  worker({ name }: Queue, processor: Processor, options: object = {}): Closable {
    const settings = { connection: this.connection, concurrency: 100, ...options };
    return this.#keep(new this.#library.Worker(name, processor, settings));
  }

  async withRedis(use: (redis: RedisClient) => Promise<void>): Promise<void> {
    const redis: RedisClient = new (loadPeer('ioredis').Redis)(this.connection);
    try {
      await use(redis);
    } finally {
      redis.disconnect();
    }
  }

  /** Adds `count` orders, a thousand in each call. */
  async fill(
    queue: Queue,
    count: number,
    optionsAt: (at: number) => object = () => ({}),
  ): Promise<Job[]> {
    const jobs: Job[] = [];
    for (let from = 0; from < count; from += 1000) {
      const page = times(Math.min(1000, count - from), (at) => ({
        name: 'work',
        data: order(from + at),
        opts: optionsAt(from + at),
      }));
      jobs.push(...(await queue.addBulk(page)));
    }
    return jobs;
  }

  /** Runs the jobs of `queue` with a worker that leaves afterwards. */
  async drain(queue: Queue, processor: Processor): Promise<void> {
    const worker = this.worker(queue, processor, { concurrency: 500 });
    await until(
      `the end of ${queue.name}`,
      async () => (await queue.getJobCountByTypes('waiting', 'active')) === 0,
    );
    await worker.close();
  }

  #keep<Item extends Closable>(item: Item): Item {
    item.setMaxListeners(0);
    this.#opened.push(item);
    return item;
  }
}
