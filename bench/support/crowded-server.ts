/**
 * A server full of containers: namespaces with a private Docker engine, and either Quorate (one
 * manager and one worker, without TLS) or one Nomad agent. Needs root, Docker and BusyBox.
 */
import { execFile } from 'node:child_process';
import { readdirSync, writeFileSync } from 'node:fs';
import { request } from 'node:http';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { QuorateClient } from '../../src/client/index.js';
import { tryReadFile } from '../../src/shared/try-read.js';
import { PrivateEngine } from '../../test/support/containers/private-engine.js';
import { waitFor } from '../../test/support/processes.js';

const IMAGE = 'busybox-httpd:1';
const PORT = 31000;
const TIMEOUT_MS = 300_000;
const CONTAINERS_PER_APPLICATION = 4;
/** All lines are equal, which makes it hardest to tell where a stored log ends. */
const LINE = 'GET /api/items?page=2 200 1532 bytes in 12 ms from a browser with a long name';
/** Leads from a Unix socket to the API, whose port exists only inside the server's network. */
const RELAY = `const net = require('net');
  net.createServer((socket) =>
    require('stream').pipeline(socket, net.connect(${PORT}, '127.0.0.1'), socket, () => {}),
  ).listen('api.sock')`;

/** By the names of their processes. The containers' own processes belong to no group. */
const GROUPS = {
  manager: /^quorate-manager/,
  worker: /^(quorate-|nomad|perl)/,
  dockerd: /^(dockerd|docker-proxy)/,
  containerd: /^(containerd|runc)/,
};
export type Group = keyof typeof GROUPS;
const GROUP_NAMES = Object.keys(GROUPS) as Group[];

export interface Cost {
  readonly seconds: number;
  readonly cpuMs: Record<Group, number>;
  /** Anonymous memory and page tables at the end. */
  readonly memoryMiB: Record<Group, number>;
}

const createTotals = (): Record<Group, number> => ({
  manager: 0,
  worker: 0,
  dockerd: 0,
  containerd: 0,
});

/** A container begins with `lines` lines, as if it had run for a while, and adds one every 5 s. */
const toCommand = (lines: number, port: string): string[] => [
  'sh',
  '-c',
  `yes '${LINE}' | head -n ${lines}; httpd -p ${port} -h /tmp; while :; do echo '${LINE}'; sleep 5; done`,
];

/** Polls rarely, because answering costs the server CPU time. */
async function until(what: string, isDone: () => Promise<boolean>, everyMs = 1000): Promise<void> {
  const check = async () => {
    await sleep(everyMs);
    return (await isDone()) || null;
  };
  await waitFor(what, check, TIMEOUT_MS);
}

export abstract class CrowdedServer {
  readonly engine: PrivateEngine;
  containers = 0;
  /** The processes that were started by name, as the server numbers them. */
  protected readonly pids = new Map<string, string>();

  constructor(engine: PrivateEngine) {
    this.engine = engine;
  }

  protected abstract startSystem(): Promise<void>;
  protected abstract addApplication(name: string, size: number, lines: number): Promise<void>;
  protected abstract countHealthy(): Promise<number>;

  async boot(): Promise<void> {
    await this.sh(`mkdir -p busybox/bin busybox/tmp; cp /bin/busybox busybox/bin
      for file in $(ldd /bin/busybox | grep -o '/[^ ]*'); do cp --parents $file busybox; done
      for name in sh yes head httpd sleep; do ln -s busybox busybox/bin/$name; done
      echo ok > busybox/tmp/index.html; tar -C busybox -c . | docker import - ${IMAGE}`);
    writeFileSync(join(this.engine.folder, 'relay.cjs'), RELAY);
    await this.start('relay', `${process.execPath} relay.cjs`);
    await this.startSystem();
  }

  /** Adds containers with HTTP checks until there are `count`, and waits until all are healthy. */
  async growTo(count: number, lines: number): Promise<void> {
    for (let at = this.containers; at < count; at += CONTAINERS_PER_APPLICATION)
      await this.addApplication(
        `app${at}`,
        Math.min(CONTAINERS_PER_APPLICATION, count - at),
        lines,
      );
    this.containers = count;
    await until('healthy containers', async () => (await this.countHealthy()) >= count, 2000);
  }

  async measure(act: () => Promise<unknown>): Promise<Cost> {
    const before = this.#sample();
    const beganAt = performance.now();
    await act();
    const { cpuMs, memoryMiB } = this.#sample();
    for (const group of GROUP_NAMES) cpuMs[group] -= before.cpuMs[group];
    return { seconds: (performance.now() - beganAt) / 1000, cpuMs, memoryMiB };
  }

  /** The CPU time of a process includes that of its children that have ended (proc_pid_stat(5)). */
  #sample(): Omit<Cost, 'seconds'> {
    const [cpuMs, memoryMiB] = [createTotals(), createTotals()];
    for (const pid of readdirSync(this.#proc).filter(Number)) {
      const [, name = '', rest = ''] = /\((.*)\) (.*)/.exec(this.readProc(pid, 'stat')) ?? [];
      const group = GROUP_NAMES.find(
        (each) => pid === this.pids.get(each) || GROUPS[each].test(name),
      );
      if (group === undefined) continue;
      for (const ticks of rest.split(' ').slice(11, 15)) cpuMs[group] += 10 * Number(ticks);
      for (const [, kiB] of this.readProc(pid, 'status').matchAll(/^(?:RssAnon|VmPTE):\s*(\d+)/gm))
        memoryMiB[group] += Number(kiB) / 1024;
    }
    return { cpuMs, memoryMiB };
  }

  get #proc(): string {
    return `/proc/${this.engine.initPid}/root/proc`;
  }

  protected readProc(pid: string | undefined, file: string): string {
    return tryReadFile(`${this.#proc}/${pid}/${file}`) ?? '';
  }

  protected async sh(script: string): Promise<string> {
    const { engine } = this;
    const command = engine.toInside(['sh', '-ec', `cd ${engine.folder}; ${script}`]);
    const env = { ...engine.env, HOME: engine.folder, TMPDIR: engine.folder };
    return (await promisify(execFile)('nsenter', command, { env })).stdout.trim();
  }

  protected async start(name: string, command: string): Promise<void> {
    this.pids.set(name, await this.sh(`setsid ${command} > ${name}.log 2>&1 & echo $!`));
  }

  /** Kills everything, and removes the control groups that the killed engine leaves behind. */
  async close(): Promise<void> {
    const ids = readdirSync(join(this.engine.folder, 'data/containers'));
    const proc = this.#proc;
    this.engine.close();
    await until('the end of the server', async () => tryReadFile(`${proc}/1/stat`) === null, 100);
    const groups = ids.map((id) => `/sys/fs/cgroup/docker/${id} /sys/fs/cgroup/*/docker/${id}`);
    await promisify(execFile)('sh', ['-c', `rmdir ${groups.join(' ')} || true`]);
  }
}

export class QuorateServer extends CrowdedServer {
  readonly #command: string;
  readonly #client: QuorateClient;

  /** `build` is the root of a built clone. */
  constructor(engine: PrivateEngine, build: string, nodeFlags = '') {
    super(engine);
    this.#command = `${process.execPath} ${nodeFlags} ${join(build, 'dist/bin/quorate.js')}`;
    const address = `http+unix://${encodeURIComponent(join(engine.folder, 'api.sock'))}`;
    this.#client = new QuorateClient({ managers: [address], requestTimeout: '120s' });
  }

  protected async startSystem(): Promise<void> {
    // The long lease keeps a busy machine from losing its node.
    const flags = `--name m --data-dir manager --initial-cluster m=127.0.0.1:${PORT} --lease 30s`;
    await this.start('manager', `${this.#command} manager ${flags}`);
    await this.#startWorker();
  }

  async #startWorker(): Promise<void> {
    const flags = `--node w --managers http://127.0.0.1:${PORT} --data-dir worker --slots 600 --json`;
    await this.start('worker', `${this.#command} worker ${flags}`);
    const log = join(this.engine.folder, 'worker.log');
    await until('a ready worker', async () => /"ready"/.test(tryReadFile(log) ?? ''), 200);
  }

  protected async addApplication(name: string, size: number, lines: number): Promise<void> {
    const service = {
      image: IMAGE,
      command: toCommand(lines, '80'),
      healthCheck: { http: '/', port: 80 },
    };
    const services = Array.from({ length: size }, (_, at) => [`s${at}`, service]);
    await this.#client.apply({ name, services: Object.fromEntries(services) });
  }

  protected async countHealthy(): Promise<number> {
    let count = 0;
    for await (const { counts } of this.#client.services.list()) count += counts.healthy;
    return count;
  }

  async stop(name: 'manager' | 'worker'): Promise<void> {
    const pid = this.pids.get(name);
    await this.sh(`kill ${pid}`);
    await until(`the end of the ${name}`, async () => this.readProc(pid, 'stat') === '', 200);
  }

  /** Restarts the worker as an upgrade does, and measures until the new worker has come to rest. */
  async restartWorker(): Promise<Cost> {
    await this.stop('worker');
    const countBytes = (): number =>
      [...this.readProc(this.pids.get('worker'), 'io').matchAll(/char: (\d+)/g)].reduce(
        (sum, [, bytes]) => sum + Number(bytes),
        0,
      );
    const isAtRest = async (): Promise<boolean> => {
      const before = countBytes();
      await sleep(5000);
      return countBytes() - before < 200_000 + 30_000 * this.containers;
    };
    return this.measure(async () => {
      await this.#startWorker();
      await until('a worker at rest', isAtRest, 0);
    });
  }

  /** Counts the containers whose stored log has exactly the lines that the engine has logged. */
  async countExactLogs(): Promise<number> {
    const format = '{{.ID}} {{.Label "quorate.epoch"}}';
    const exact = await this.sh(`docker ps --format '${format}' | while read id epoch; do
      stored() { cat $(find worker -name "$epoch-*.log" | sort -V); }
      for try in 1 2 3; do
        if [ "$(docker logs $id | cksum)" = "$(stored | cksum)" ]; then echo $id; break; fi
      done
    done | wc -l`);
    return Number(exact);
  }
}

/** Its containers use the network of the machine, which makes its deploy cheaper than ours. */
export class NomadServer extends CrowdedServer {
  protected async startSystem(): Promise<void> {
    const local = '127.0.0.1';
    const config = {
      data_dir: join(this.engine.folder, 'nomad'),
      bind_addr: local,
      advertise: { http: local, rpc: local, serf: local },
      ports: { http: PORT, rpc: PORT + 1, serf: PORT + 2 },
      disable_update_check: true,
      consul: { auto_advertise: false, server_auto_join: false, client_auto_join: false },
      server: { enabled: true, bootstrap_expect: 1, heartbeat_grace: '30s' },
      client: {
        enabled: true,
        network_interface: 'lo',
        cpu_total_compute: 100_000,
        gc_max_allocs: 1000,
        options: {
          'driver.allowlist': 'docker',
          'fingerprint.denylist': 'env_aws,env_gce,env_azure,env_digitalocean,consul,vault',
        },
      },
    };

    writeFileSync(join(this.engine.folder, 'nomad.json'), JSON.stringify(config));
    await this.start('worker', 'nomad agent -config nomad.json');
    await until('Nomad', async () => /"Status":"ready"/.test(await this.#call('/v1/nodes')));
  }

  protected async addApplication(name: string, size: number, lines: number): Promise<void> {
    const [command, ...args] = toCommand(lines, '$NOMAD_PORT_http');
    const check = { Type: 'http', Path: '/', Interval: 5e9, Timeout: 2e9 };
    const group = {
      Name: 'g',
      Count: size,
      EphemeralDisk: { SizeMB: 110 },
      Networks: [{ DynamicPorts: [{ Label: 'http' }] }],
      Services: [{ Name: 'web', Provider: 'nomad', PortLabel: 'http', Checks: [check] }],
      Tasks: [
        {
          Name: 't',
          Driver: 'docker',
          Config: { image: IMAGE, command, args, init: true, network_mode: 'host' },
          Resources: { CPU: 20, MemoryMB: 32 },
        },
      ],
    };
    await this.#call('/v1/jobs', { Job: { ID: name, TaskGroups: [group] } });
  }

  /** A running allocation counts, without waiting for its check. */
  protected async countHealthy(): Promise<number> {
    const all: { ClientStatus: string }[] = JSON.parse(
      await this.#call('/v1/allocations?task_states=false'),
    );
    return all.filter(({ ClientStatus }) => ClientStatus === 'running').length;
  }

  #call(path: string, body?: object): Promise<string> {
    const socketPath = join(this.engine.folder, 'api.sock');
    return new Promise((resolve, reject) => {
      const options = { socketPath, path, agent: false, method: body ? 'POST' : 'GET' };
      request(options, (response) =>
        text(response).then((answer) => {
          if (response.statusCode === 200) resolve(answer);
          else reject(new Error(`Nomad refused ${path}: ${answer}`));
        }, reject),
      )
        .on('error', reject)
        .end(body && JSON.stringify(body));
    });
  }
}

export const startEngine = (): Promise<PrivateEngine> =>
  PrivateEngine.start({ kind: 'docker', hasBridge: true, hasFirewall: true });
