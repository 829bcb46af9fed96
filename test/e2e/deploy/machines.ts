import { type ChildProcess, execFileSync, spawn, spawnSync } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { chmodSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { packageRoot } from '../../support/package-root.ts';
import { waitFor } from '../../support/wait.ts';

/**
 * Test machines built from kernel namespaces, each with its own address, home, /var/lib and
 * processes. Needs root. Commands run in a shell on the machine, so `&` leaves a process running
 * there. `quorate` is this build, unless the constructor gets another. `scp` copies between the
 * homes, because no machine runs sshd.
 */
export class Machines {
  readonly #folder = mkdtempSync(join(tmpdir(), 'quorate-machines-'));
  /** Network namespace names are global, so include the pid. */
  readonly #prefix = `quorate-${process.pid}`;
  readonly #shells = new Map<string, Shell>();

  /** Why this computer cannot run the test machines, or null if it can. */
  static missing(): string | null {
    if (process.getuid?.() !== 0) return 'network namespaces need root';
    const { status, stderr } = spawnSync(
      'unshare',
      [
        '--net',
        '--mount',
        '--pid',
        '--fork',
        'ip',
        'link',
        'add',
        'name',
        'bridge0',
        'type',
        'bridge',
      ],
      {
        encoding: 'utf8',
      },
    );
    return status === 0
      ? null
      : `no network namespaces here: ${stderr?.trim() || 'unshare or ip is missing'}`;
  }

  constructor(addresses: readonly string[], quorate = join(packageRoot(), 'dist/bin/quorate.js')) {
    for (const signal of ['SIGINT', 'SIGTERM'])
      process.once(signal, () => {
        this.close();
        process.exit(1);
      });

    const bin = join(this.#folder, 'bin');
    mkdirSync(bin);
    const program = (name: string, script: string): void => {
      writeFileSync(join(bin, name), `#!/bin/sh\n${script}\n`);
      chmodSync(join(bin, name), 0o755);
    };
    program('quorate', `exec '${process.execPath}' '${quorate}' "$@"`);
    program(
      'scp',
      `for to; do :; done\nwhile [ $# -gt 1 ]; do cp "$1" '${this.#folder}'/"\${to%:}"/home/ || exit 1; shift; done`,
    );

    const hub = `${this.#prefix}-hub`;
    // The switch has its own namespace too, so the host sees none of this.
    const commands = [
      `ip netns add ${hub}`,
      `ip -n ${hub} link add switch type bridge`,
      `ip -n ${hub} link set switch up`,
    ];
    for (const [at, address] of addresses.entries()) {
      const name = `${this.#prefix}-${at}`;
      commands.push(
        `ip netns add ${name}`,
        `ip -n ${hub} link add port${at} type veth peer name eth0 netns ${name}`,
        `ip -n ${hub} link set port${at} master switch up`,
        `ip -n ${name} address add ${address}/24 dev eth0`,
        `ip -n ${name} link set eth0 up`,
        `ip -n ${name} link set lo up`,
      );
    }
    const { status, stderr } = spawnSync('sh', ['-ec', commands.join('\n')], { encoding: 'utf8' });
    if (status !== 0) {
      this.close();
      throw new Error(`the network could not be set up: ${stderr}`);
    }

    for (const [at, address] of addresses.entries()) {
      const own = join(this.#folder, address);
      mkdirSync(join(own, 'home'), { recursive: true });
      mkdirSync(join(own, 'lib'));
      this.#shells.set(address, new Shell(`${this.#prefix}-${at}`, own, bin));
    }
  }

  /**
   * Types a line, waits for the prompt, and returns the exit code and what all programs of the
   * machine have written meanwhile.
   */
  type(on: string, command: string): Promise<{ readonly code: number; readonly said: string }> {
    return (this.#shells.get(on) as Shell).type(command);
  }

  /** Joins the machines' network at this address. Call it only in a network namespace of your own. */
  connect(address: string): void {
    const hub = `${this.#prefix}-hub`;
    const commands = [
      `ip link add eth0 type veth peer name outside netns ${hub}`,
      `ip -n ${hub} link set outside master switch up`,
      `ip address add ${address}/24 dev eth0`,
      'ip link set eth0 up',
    ];
    execFileSync('sh', ['-ec', commands.join('\n')]);
  }

  /** Where this process finds the machine's home directory, or its /var/lib. */
  getFolder(on: string, name: 'home' | 'lib'): string {
    return join(this.#folder, on, name);
  }

  /** The processes of a machine, with the ids that they have for this process. */
  listProcesses(on: string): { readonly pid: number; readonly argv: readonly string[] }[] {
    const { namespace } = this.#shells.get(on) as Shell;
    const pids = execFileSync('ip', ['netns', 'pids', namespace], { encoding: 'utf8' });
    return (pids.match(/\d+/g) ?? []).flatMap((pid) => {
      try {
        return { pid: Number(pid), argv: readFileSync(`/proc/${pid}/cmdline`, 'utf8').split('\0') };
      } catch {
        return [];
      }
    });
  }

  /** Kills all processes of a machine, and opens a new shell there. The disk keeps its cache. */
  async reboot(on: string): Promise<void> {
    const shell = this.#shells.get(on) as Shell;
    shell.end();
    await waitFor(`${on} to be off`, () => this.listProcesses(on).length === 0);
    const [own, bin] = [join(this.#folder, on), join(this.#folder, 'bin')];
    this.#shells.set(on, new Shell(shell.namespace, own, bin));
  }

  /** Kills all processes on the machines and removes their resources. */
  close(): void {
    for (const shell of this.#shells.values()) shell.end();
    const { stdout } = spawnSync('ip', ['netns', 'list'], { encoding: 'utf8' });
    for (const [name] of stdout.matchAll(/^\S+/gm))
      if (name.startsWith(`${this.#prefix}-`)) spawnSync('ip', ['netns', 'delete', name]);
    rmSync(this.#folder, { recursive: true, force: true, maxRetries: 3, retryDelay: 200 });
  }
}

class Shell {
  readonly namespace: string;
  readonly #process: ChildProcess;
  #said = '';
  #look = (): void => {};

  constructor(namespace: string, own: string, bin: string) {
    this.namespace = namespace;
    writeFileSync(join(own, 'boot_id'), `${randomUUID()}\n`);
    const enter = [
      `mount --bind '${own}/lib' /var/lib`,
      `mount --bind '${own}/boot_id' /proc/sys/kernel/random/boot_id`,
      // What a reboot empties.
      'mount -t tmpfs tmpfs /dev/shm',
      'mount -t tmpfs -o mode=755 tmpfs /run',
      'mkdir -m 1777 "$TMPDIR"',
      `cd '${own}/home'`,
      'exec bash',
    ].join(' && ');
    const env = {
      PATH: `${bin}:${process.env['PATH']}`,
      HOME: join(own, 'home'),
      TMPDIR: '/run/tmp',
      NO_COLOR: '1',
    };

    // When the first process of a pid namespace exits, all others are killed.
    const namespaceArgs = ['--mount', '--ipc', '--pid', '--fork', '--kill-child', '--mount-proc'];
    this.#process = spawn(
      'ip',
      ['netns', 'exec', namespace, 'unshare', ...namespaceArgs, 'sh', '-c', enter],
      {
        env,
        stdio: ['pipe', 'pipe', 'pipe'],
      },
    );

    for (const stream of [this.#process.stdout, this.#process.stderr])
      stream?.setEncoding('utf8').on('data', (text: string) => {
        this.#said += text;
        this.#look();
      });
    this.#process.once('close', () => {
      this.#said += '\nprompt 255\n';
      this.#look();
    });
  }

  type(command: string): Promise<{ readonly code: number; readonly said: string }> {
    return new Promise((resolve) => {
      this.#look = () => {
        const prompt = /(?:^|\n)prompt (\d+)\n/.exec(this.#said);
        if (prompt === null) return;
        this.#look = () => {};
        const output = this.#said.slice(0, prompt.index);
        this.#said = this.#said.slice(prompt.index + prompt[0].length);
        resolve({ code: Number(prompt[1]), said: output });
      };
      this.#process.stdin?.write(`${command}\nprintf '\\nprompt %s\\n' $?\n`);
    });
  }

  end(): void {
    this.#process.kill('SIGKILL');
  }
}
