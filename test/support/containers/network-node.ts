import { type ChildProcess, execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync, readlinkSync } from 'node:fs';
import { createInterface } from 'node:readline';
import { getRerunEnv } from '../e2e/mounts.ts';
import { PrivateEngine } from './private-engine.ts';

const sh = (...lines: string[]): void => void execFileSync('sh', ['-ec', lines.join('\n')]);

/** A namespace of a process, or null if that has ended. */
function findNamespace(pid: number | string, kind = 'net'): string | null {
  try {
    return readlinkSync(`/proc/${pid}/ns/${kind}`);
  } catch {
    return null;
  }
}

/**
 * Nodes add links to the network, so a test file with nodes runs again with a network and mounts of
 * its own. Resolves to true when that run has ended, or at once to false within it.
 */
export async function rerunInOwnNetwork(file: string): Promise<boolean> {
  if (findNamespace('self') !== findNamespace(process.ppid)) return false;
  const command = ['sh', '-c', 'ip link set lo up; exec "$@"', 'sh', process.execPath, file];
  const child = spawn('unshare', ['--net', '--mount', ...command], {
    stdio: 'inherit',
    env: getRerunEnv(),
  });
  process.exitCode = (await once(child, 'exit'))[0] ?? 1;
  return true;
}

/**
 * A machine with a network namespace and an engine of its own. It has two links to the namespace of
 * this process, which must not be the host's. Over one it reaches that namespace's 127.0.0.1, where
 * the managers listen. Over the other a proxy and the other nodes reach it, at `address`. Its own
 * loopback address is 127.0.0.2.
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

  static async start({ hasFirewall = false } = {}): Promise<NetworkNode> {
    return new NetworkNode(await PrivateEngine.start({ hasBridge: true, hasFirewall }));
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
      `${inside} ip address add 127.0.0.2/32 dev lo`,
      `${inside} ip route add 10.1.0.0/16 via 10.1.${number}.1`,
      `echo 1 > /proc/sys/net/ipv4/conf/data${number}/forwarding`,
    );
  }

  /** Runs Node.js with the arguments of a worker. Resolves when that has registered. */
  async startWorker(
    args: readonly string[],
    onLog: (line: string) => void = console.error,
  ): Promise<void> {
    const enter = ['--target', `${this.engine.pid}`, '--net', process.execPath];
    const own = [
      '--node',
      this.name,
      '--advertise',
      this.address,
      '--docker-host',
      this.engine.socket,
    ];

    const worker = spawn('nsenter', [...enter, ...args, ...own, '--json', '--with-parent']);
    createInterface({ input: worker.stderr }).on('line', onLog);
    this.#worker = worker;

    // With --json, the worker prints its last error to stdout.
    let lastLine = '';
    for await (lastLine of createInterface({ input: worker.stdout }))
      if (JSON.parse(lastLine).event === 'ready') return void worker.stdout.resume();
    throw new Error(`the worker of ${this.name} has ended: ${lastLine}`);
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

  /** Kills every process of the machine, and starts its engine again. The disk keeps its cache. */
  async reboot(): Promise<void> {
    this.setCutOff(true);
    await this.stopWorker('SIGKILL');

    // The worker's programs are in the engine's network, but not among its processes.
    const { pid } = this.engine;
    const isProgram = (otherPid: string): boolean =>
      Number(otherPid) !== pid &&
      findNamespace(otherPid) === findNamespace(pid) &&
      findNamespace(otherPid, 'pid') !== findNamespace(pid, 'pid_for_children');
    const programs = readdirSync('/proc').filter(
      (otherPid) => /^\d+$/.test(otherPid) && isProgram(otherPid),
    );
    sh(`kill -KILL ${programs.join(' ')} 2> /dev/null || true`);

    await this.engine.killAll();
    await this.engine.begin();
    this.setCutOff(false);
  }

  /** Like a power cut. */
  async kill(): Promise<void> {
    if (this.#worker === null) return this.engine.close();
    this.setCutOff(true);
    await this.stopWorker('SIGKILL');
    this.engine.close();
  }
}
