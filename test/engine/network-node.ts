import { type ChildProcess, execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { PrivateEngine } from './private-engine.js';

const sh = (...lines: string[]): void => void execFileSync('sh', ['-ec', lines.join('\n')]);

/**
 * A machine with a network namespace and an engine of its own. It has two links to the namespace of
 * this process, which must not be the host's. Over one it reaches that namespace's 127.0.0.1, where
 * the managers listen. Over the other a proxy reaches its instances, at `address`.
 */
export class NetworkNode {
  static #count = 0;
  readonly #number = ++NetworkNode.#count;
  readonly name = `w${this.#number}`;
  readonly address = `10.1.${this.#number}.2`;
  /** Its address on the link to the managers. */
  readonly controlAddress = `10.2.${this.#number}.2`;
  readonly engine: PrivateEngine;
  #worker: ChildProcess | null = null;

  static async start(): Promise<NetworkNode> {
    return new NetworkNode(await PrivateEngine.start({ hasBridge: true }));
  }

  private constructor(engine: PrivateEngine) {
    this.engine = engine;
    const number = this.#number;
    const inside = `nsenter --target ${engine.pid} --net`;
    for (const [link, network] of [
      [`data${number}`, `10.1.${number}`],
      [`control${number}`, `10.2.${number}`],
    ])
      sh(
        `ip link add ${link} type veth peer name ${link} netns ${engine.pid}`,
        ...[
          ['', 1],
          [inside, 2],
        ].flatMap(([side, host]) => [
          `${side} ip address add ${network}.${host}/24 dev ${link}`,
          `${side} ip link set ${link} up`,
          `${side} sh -c 'echo 1 > /proc/sys/net/ipv4/conf/${link}/route_localnet'`,
        ]),
      );
    sh(
      `${inside} ip address del 127.0.0.1/8 dev lo`,
      `${inside} ip route add 127.0.0.1 via 10.2.${number}.1`,
    );
  }

  /** Runs Node.js with the arguments of a worker. Resolves when that has registered. */
  async startWorker(args: readonly string[]): Promise<void> {
    const enter = ['--target', `${this.engine.pid}`, '--net', process.execPath];
    const own = [
      '--node',
      this.name,
      '--advertise',
      this.address,
      '--docker-host',
      this.engine.socket,
    ];
    const worker = spawn('nsenter', [...enter, ...args, ...own, '--json', '--with-parent'], {
      stdio: ['pipe', 'pipe', 'inherit'],
    });
    this.#worker = worker;
    for await (const line of createInterface({ input: worker.stdout }))
      if (JSON.parse(line).event === 'ready') return void worker.stdout.resume();
    throw new Error(`the worker of ${this.name} has ended`);
  }

  /** Resolves with the exit code. */
  async stopWorker(signal: NodeJS.Signals): Promise<number | null> {
    const worker = this.#worker;
    this.#worker = null;
    return worker?.kill(signal) ? (await once(worker, 'exit'))[0] : null;
  }

  /** While it is cut off, packets between it and the managers vanish. */
  setCutOff(isCutOff: boolean): void {
    sh(`ip link set control${this.#number} ${isCutOff ? 'down' : 'up'}`);
  }

  /** Like a power cut. */
  async kill(): Promise<void> {
    if (this.#worker === null) return this.engine.close();
    this.setCutOff(true);
    await this.stopWorker('SIGKILL');
    this.engine.close();
  }
}
