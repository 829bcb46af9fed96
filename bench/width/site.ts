/** The cluster of one build, and the interfaces through which users call that cluster. */
import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, closeSync, openSync, readFileSync, writeFileSync } from 'node:fs';
import { Agent, type IncomingMessage, request } from 'node:http';
import { dirname, join } from 'node:path';
import { text } from 'node:stream/consumers';
import type * as Quorate from '../../src/index.ts';
import {
  end,
  freePorts,
  remove,
  type Started,
  start,
  temporary,
} from '../../test/support/processes.ts';
import { findCommand, importPackage } from '../support/package.ts';
import { OwnTime, order, repeat, times, until, type Yardstick, yardstick } from './rows.ts';

/** The interpreter itself, because a wrapper such as pyenv's takes longer than Python does. */
export const PYTHON = execFileSync('python3', ['-c', 'import sys; print(sys.executable, end="")'], {
  encoding: 'utf8',
});

const PYTHON_HEAD = `
import asyncio, json, time
from concurrent.futures import ThreadPoolExecutor
from quorate.client import *
client = QuorateClient()
order = lambda at: {
    "order": at,
    "to": f"user{at}@example.org",
    "items": [{"sku": f"sku-{at % 977}", "count": 1 + at % 3}],
}`;

const SILENT = { debug() {}, info() {}, warn() {}, error() {} };

type Variables = Readonly<Record<string, string>>;

interface ProgramOptions {
  readonly env?: Variables;
  readonly cwd?: string;
}

export class Site {
  readonly root: string;
  readonly sdk: typeof Quorate;
  readonly client: Quorate.QuorateClient;
  readonly addresses: readonly string[];
  readonly #directory = temporary('width');
  readonly #agent = new Agent({ keepAlive: true });
  readonly #servers: Started[] = [];
  readonly #workers: Quorate.Worker[] = [];
  #names = 0;

  /** Made once, so that the rows of a group share one measurement in each round. */
  readonly bareNode: Yardstick = yardstick(
    'node -e 0',
    repeat(5, () => this.exec(process.execPath, ['-e', '0'])),
  );

  private constructor(root: string, sdk: typeof Quorate, addresses: readonly string[]) {
    this.root = root;
    this.sdk = sdk;
    this.addresses = addresses;
    this.client = new sdk.QuorateClient({ managers: this.#urls });
    chmodSync(this.#directory, 0o755);
  }

  static async start(root: string, managers: number): Promise<Site> {
    const addresses = (await freePorts(managers)).map((port) => `127.0.0.1:${port}`);
    const site = new Site(root, await importPackage(root, 'index'), addresses);

    const cluster = addresses.map((address, at) => `m${at}=${address}`).join(',');
    for (const name of times(managers, (at) => `m${at}`))
      site.serve('manager', '--name', name, '--data-dir', name, '--initial-cluster', cluster);
    for (const url of site.#urls)
      await until('a ready manager', async () => (await fetch(`${url}/readyz`)).ok);
    return site;
  }

  get #urls(): string[] {
    return this.addresses.map((address) => `http://${address}`);
  }

  get #variables(): Variables {
    return {
      PATH: `${dirname(PYTHON)}:${process.env['PATH']}`,
      HOME: this.#directory,
      // No row needs containers, so the workers must not find the machine's engine.
      DOCKER_HOST: `unix://${this.path('no-engine.sock')}`,
      PYTHONPATH: `${this.root}/dist/python`,
      PYTHONPYCACHEPREFIX: this.path('pyc'),
    };
  }

  async close(): Promise<void> {
    await Promise.all(this.#workers.map((worker) => worker.close()));
    await this.client.close();
    this.#agent.destroy();

    for (const server of this.#servers.toReversed()) await end(server, 'SIGTERM', 1000);
    remove(this.#directory);
  }

  path(name: string): string {
    return join(this.#directory, name);
  }

  writeFile(name: string, content: string): void {
    writeFileSync(this.path(name), content);
  }

  newName(prefix = 'q'): string {
    return `${prefix}${++this.#names}`;
  }

  /** Starts a command that runs until the site closes. */
  serve(...args: string[]): Started {
    const options = { cwd: this.#directory, env: this.#variables };
    const server = start(process.execPath, [findCommand(this.root), ...args], options);
    this.#servers.push(server);
    return server;
  }

  /** Starts a worker in a process of its own. */
  async serveWorker(node: string, ...args: string[]): Promise<void> {
    const user = args.includes('exec') && process.getuid?.() === 0 ? ['--exec-user', 'root'] : [];
    const identity = ['--managers', this.#urls.join(','), '--node', node, '--data-dir', node];
    this.serve('worker', ...identity, '--drain-timeout', '0', ...args, ...user);

    await until(
      `the node ${node}`,
      async () => (await this.client.nodes.get(node)).state === 'ready',
    );
  }

  /** Starts a worker in this process. */
  async startWorker(handlers: Quorate.Handlers, slots = 100): Promise<Quorate.Worker> {
    const worker = new this.sdk.Worker({
      nodeId: this.newName('w'),
      managers: this.#urls,
      dataDir: null,
      capacity: { slots },
      handlers,
      logger: SILENT,
    });
    await worker.start();
    this.#workers.push(worker);
    return worker;
  }

  /** Runs a program to its end, and returns the path of the file that has its output. */
  async exec(program: string, args: string[], options: ProgramOptions = {}): Promise<string> {
    const [stdout, stderr] = [this.path('stdout'), this.path('stderr')];
    const files = [openSync(stdout, 'w'), openSync(stderr, 'w')];
    const child = spawn(program, args, {
      cwd: options.cwd ?? this.#directory,
      env: { ...this.#variables, QUORATE_MANAGERS: this.#urls.join(','), ...options.env },
      stdio: ['ignore', ...files],
    });
    const [status] = await once(child, 'exit');
    for (const file of files) closeSync(file);

    if (status !== 0)
      assert.fail(`exit code ${status}: ${readFileSync(stderr, 'utf8').slice(-600)}`);
    return stdout;
  }

  cli(args: string[], options?: ProgramOptions): Promise<string> {
    return this.exec(process.execPath, [findCommand(this.root), ...args], options);
  }

  shell(line: string): Promise<string> {
    return this.exec('sh', ['-c', line]);
  }

  /** Runs a module, in which `LIB/` stands for the folder of this build's library. */
  node(code: string, options?: ProgramOptions): Promise<string> {
    const module = code.replaceAll('LIB/', `${this.root}/dist/lib/`);
    return this.exec(process.execPath, ['--input-type=module', '-e', module], options);
  }

  /** Runs `before` and `code` with a `client`, and times only `code`. */
  async python(code: string, before = ''): Promise<OwnTime> {
    const timed = ['began = time.perf_counter()', code, 'print(time.perf_counter() - began)'];
    const stdout = await this.exec(PYTHON, ['-c', [PYTHON_HEAD, before, ...timed].join('\n')]);
    return new OwnTime(Number(readFileSync(stdout, 'utf8')) * 1000);
  }

  /** Sends a GET, or a POST if there is a body, to the first manager. Returns the response's text. */
  async http(path: string, body?: object): Promise<string> {
    const post = { method: 'POST', headers: { 'content-type': 'application/json' } };
    const sent = request(`${this.#urls[0]}${path}`, { agent: this.#agent, ...(body && post) });
    sent.end(body && JSON.stringify(body));

    const [response] = (await once(sent, 'response')) as [IncomingMessage];
    const content = await text(response);
    if ((response.statusCode ?? 500) >= 300) assert.fail(`${path}: ${content}`);
    return content;
  }

  /** Submits `count` orders, and returns their ids. */
  async fill(
    name: string,
    count: number,
    optionsAt: (at: number) => object = () => ({}),
  ): Promise<string[]> {
    const tasks = times(count, (at) => ({ name, input: order(at), ...optionsAt(at) }));
    return (await this.client.submitMany(tasks)).map(({ id }) => id);
  }

  /** Runs the tasks of `queue` with a worker that leaves afterwards. */
  async drain(queue: string, handler: Quorate.Handler): Promise<void> {
    const worker = await this.startWorker({ [queue]: handler }, 500);
    await until(`the end of ${queue}`, async () => {
      const unfinished = await this.client.listTasks({ queue, state: 'unfinished', limit: 1 });
      return unfinished.length === 0;
    });
    await worker.close();
  }
}
