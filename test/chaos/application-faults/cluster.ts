/** Three machines with a cluster like that of docs/operations/setup.md, and the shell of its operator. */
import { readFileSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { QuorateClient } from '../../../src/client/index.ts';
import { Machines } from '../../e2e/deploy/machines.ts';
import { CGROUPS, INSTALLED, QUORATE } from '../../support/bookshop/install.ts';
import { getSection, runScript } from '../../support/bookshop/readme.ts';
import { TRAEFIK_WORKER_ARGS } from '../../support/e2e/https.ts';
import { waitFor } from '../../support/wait.ts';

export const ADDRESSES = ['10.0.0.1', '10.0.0.2', '10.0.0.3'] as const;
export const NODES = ADDRESSES.slice(1);
/** The node with Docker and Traefik. */
export const PROXY_NODE = ADDRESSES[1];
/** The address of this process, which plays the operator, the visitors and the providers. */
export const OUTSIDE = '10.0.0.100';
/** The exit code of a process after SIGKILL. */
const KILLED = 137;

interface Typed {
  /** The machine's address. */
  readonly on: string;
  readonly command: string;
}

const DATA_DIR = '--data-dir /var/lib/quorate/manager';
const INITIAL_CLUSTER = ADDRESSES.map((address, at) => `m${at + 1}=${address}:7101`).join(',');

const START_FIRST = [
  `quorate init ${DATA_DIR} --out admin-token`,
  `quorate manager --name m1 ${DATA_DIR} --listen 10.0.0.1:7101 &`,
  'quorate login 10.0.0.1:7101 --token-file admin-token',
  'quorate tokens create managers --role manager --out manager-token',
  'quorate tokens create workers --role worker --out worker-token',
  ...NODES.map((address) => `scp manager-token worker-token ${address}:`),
].map((command): Typed => ({ on: ADDRESSES[0], command }));

const START_OTHERS = NODES.flatMap((on, at): Typed[] => {
  const others = ADDRESSES.filter((address) => address !== on);
  const managers = others.map((address) => `https://${address}:7101`).join(',');
  return [
    `quorate manager --name m${at + 2} ${DATA_DIR} --initial-cluster ${INITIAL_CLUSTER} --token-file manager-token &`,
    `quorate worker --node n${at + 2} --managers ${managers} --token-file worker-token --allow exec --listen-metrics ${on}:9464 &`,
  ].map((command) => ({ on, command }));
});

/**
 * Docker's files and its second socket are in the machine's home, where this process can reach them.
 * Docker expects the control groups at their usual path.
 */
const START_DOCKER: Typed = {
  on: PROXY_NODE,
  command: `setsid unshare --mount sh -c 'mount --rbind ${CGROUPS} /sys/fs/cgroup && exec dockerd --bridge=none --iptables=false --ip6tables=false -H unix:///run/docker.sock -H unix://$HOME/docker.sock --data-root $HOME/docker' >> docker.log 2>&1 &
    timeout 120 sh -c 'until docker version; do sleep 0.2; done'`,
};

const isServer = ({ command }: Typed): boolean => command.endsWith(' &');

/**
 * Adds the README's flags. As under our systemd units, a server is restarted after two seconds, and has
 * a session of its own, by which Linux shares out the processors.
 */
function listCommands(): Typed[] {
  const flags = /`(--allow.*?)`/.exec(getSection('Start a cluster'))?.[1];
  return [...START_FIRST, ...START_OTHERS].map((typed) => {
    if (!isServer(typed)) return typed;
    const role = typed.command.split(' ')[1];
    const more = [flags, ...(typed.on === PROXY_NODE ? TRAEFIK_WORKER_ARGS : [])].join(' ');
    const server = typed.command.slice(0, -1) + (role === 'worker' ? more : '');
    const loop = `while :; do setsid ${server}; echo "${role} $?" >> exits; sleep 2; done`;
    return { on: typed.on, command: `${loop} >> ${role}.log 2>&1 &` };
  });
}

export class Cluster {
  readonly machines = new Machines(ADDRESSES, QUORATE);
  /** The home folder of the first machine, where the operator has logged in. */
  readonly home = this.machines.getFolder(ADDRESSES[0], 'home');
  /** The test uses this client for its own purposes. The operator uses the command line. */
  client!: QuorateClient;

  async start(): Promise<void> {
    this.machines.connect(OUTSIDE);
    for (const on of ADDRESSES) writeFileSync(this.#getExitsFile(on), '');
    await this.#type([START_DOCKER, ...listCommands()]);

    // The guide ends with this check, in which the login also learns of the later managers.
    await waitFor(
      'three managers',
      async () =>
        (await this.run('quorate managers --json')).match(/"role":"(leader|follower)"/g)?.length ===
        3,
    );

    this.client = new QuorateClient({
      managers: ADDRESSES.map((address) => `https://${address}:7101`),
      token: readFileSync(join(this.home, 'admin-token'), 'utf8').trim(),
    });
  }

  /** Runs commands of the operator, whose own machine has no trouble. */
  run(script: string, folder = '.'): Promise<string> {
    return runScript(script, join(this.home, folder), { ...INSTALLED, HOME: this.home });
  }

  async reboot(): Promise<void> {
    await Promise.all(ADDRESSES.map((on) => this.machines.reboot(on)));
    const commands = [START_DOCKER, ...listCommands().filter(isServer)];
    await Promise.all(ADDRESSES.map((on) => this.#type(commands.filter((each) => each.on === on))));
  }

  /** Kills a process of Node.js whose arguments include this text. Returns false if there is none. */
  kill(text: string): boolean {
    const victim = ADDRESSES.flatMap((on) => this.machines.listProcesses(on)).find(
      ({ argv }) => basename(argv[0] ?? '') === 'node' && argv.join(' ').includes(text),
    );
    return victim !== undefined && process.kill(victim.pid, 'SIGKILL');
  }

  listCrashes(): string[] {
    return ADDRESSES.flatMap((on) =>
      [...readFileSync(this.#getExitsFile(on), 'utf8').matchAll(/(\w+) (\d+)/g)]
        .filter(([, , code]) => Number(code) !== KILLED)
        .map(([, role, code]) => `the ${role} on ${on}, with exit code ${code}`),
    );
  }

  #getExitsFile(on: string): string {
    return join(this.machines.getFolder(on, 'home'), 'exits');
  }

  async #type(commands: readonly Typed[]): Promise<void> {
    for (const { on, command } of commands) {
      const { code, said } = await this.machines.type(on, command);
      if (code !== 0) throw new Error(`${on}: ${command}\nhas exited with ${code}: ${said}`);
    }
  }
}
