/**
 * Machines on one bridge. Each machine is a set of namespaces, with its own address, host name,
 * hosts file, resolver and firewall. The calling process must run in namespaces of its own (main.ts).
 * It owns the bridge, and its address is that of the name server.
 */
import { type ChildProcess, execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

export type Family = 4 | 6;

/** What a firewall does with a packet: `drop` leads to a timeout, and `reject` to a refusal. */
export type Verdict = 'drop' | 'reject';

const run = (script: string, prefix: readonly string[] = []): void => {
  const [program = '', ...args] = [...prefix, 'sh', '-ec', script];
  execFileSync(program, args, { stdio: ['ignore', 'ignore', 'inherit'] });
};

export class Network {
  readonly family: Family;
  readonly ownAddress: string;
  readonly #directory: string;
  readonly #machines: Machine[] = [];
  #lastHost = 0;

  constructor(family: Family, directory: string) {
    this.family = family;
    this.#directory = directory;
    this.ownAddress = this.takeAddress();
    run(`ip link set dev lo up
      ip link add name hub address 02:00:00:00:00:01 type bridge mcast_snooping 0
      ip link set dev hub up
      ip address add ${this.withPrefix(this.ownAddress)} dev hub`);
  }

  /** Returns an address that no machine has had. */
  takeAddress(): string {
    this.#lastHost += 1;
    return this.family === 4 ? `10.66.0.${this.#lastHost}` : `fd66::${this.#lastHost}`;
  }

  withPrefix(address: string): string {
    return this.family === 4 ? `${address}/24` : `${address}/64 nodad`;
  }

  /** `hosts` are further lines for the machine's hosts file. */
  async addMachine(name: string, hosts = ''): Promise<Machine> {
    const directory = join(this.#directory, name);
    mkdirSync(directory);
    writeFileSync(join(directory, 'hosts'), `127.0.0.1 localhost\n${hosts}\n`);
    writeFileSync(join(directory, 'resolv.conf'), `nameserver ${this.ownAddress}\n`);
    writeFileSync(join(directory, 'nsswitch.conf'), 'hosts: files dns\n');

    const holder = spawn('unshare', ['--net', '--mount', '--uts', 'sh', '-c', 'echo; exec cat']);
    await once(holder.stdout, 'data');
    const machine = new Machine(name, directory, holder.pid as number, this);
    run(`ip link add name ${name} type veth peer name eth0 netns ${holder.pid}
      ip link set dev ${name} master hub up`);
    machine.run(`for file in hosts resolv.conf nsswitch.conf; do
        mount --bind ${directory}/$file /etc/$file
      done
      hostname ${name}
      ip link set dev lo up
      ip link set dev eth0 up`);

    this.#machines.push(machine);
    this.setAddresses(new Map([[machine, this.takeAddress()]]));
    return machine;
  }

  /** Changes the addresses of several machines at once, so that two machines can swap theirs. */
  setAddresses(addresses: ReadonlyMap<Machine, string>): void {
    for (const machine of addresses.keys()) machine.run('ip address flush dev eth0 scope global');
    for (const [machine, address] of addresses) {
      machine.run(`ip address add ${this.withPrefix(address)} dev eth0`);
      machine.address = address;
    }

    // A real machine announces its new address, so that its neighbours forget the old owner.
    run('ip neighbour flush dev hub');
    for (const machine of this.#machines) machine.run('ip neighbour flush dev eth0');
  }
}

export class Machine {
  readonly name: string;
  /** A folder for the files of this machine's programs. */
  readonly directory: string;
  address = '';
  readonly #enter: readonly string[];
  readonly #network: Network;

  constructor(name: string, directory: string, pid: number, network: Network) {
    this.name = name;
    this.directory = directory;
    this.#network = network;
    this.#enter = ['nsenter', '--target', String(pid), '--net', '--mount', '--uts'];
  }

  run(script: string): void {
    run(script, this.#enter);
  }

  spawn(command: readonly string[]): ChildProcess {
    const [program = '', ...args] = [...this.#enter, ...command];
    const env = { PATH: process.env['PATH'], HOME: this.directory };
    // Linux shares the processor among sessions, so a busy computer does not starve a machine.
    return spawn(program, args, { env, detached: true, stdio: ['ignore', 'pipe', 'pipe'] });
  }

  /** Replaces the rules for incoming packets. They also affect connections that are open. */
  setFirewall(rules: readonly { from: Machine; port: number; verdict: Verdict }[]): void {
    const protocol = this.#network.family === 4 ? 'ip' : 'ip6';
    const lines = rules.map(({ from, port, verdict }) => {
      const action = verdict === 'drop' ? 'drop' : 'reject with tcp reset';
      return `${protocol} saddr ${from.address} tcp dport ${port} ${action};`;
    });
    const chain = `chain input { type filter hook input priority 0; ${lines.join(' ')} }`;
    this.run(`printf '%s\\n' 'flush ruleset' 'table inet test {' '${chain}' '}' | nft -f -`);
  }
}
