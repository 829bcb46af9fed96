/**
 * Manager membership as an operator sees it: found, join, check before a stop, transfer leadership,
 * remove, rejoin.
 */
import type { ChildProcess } from 'node:child_process';
import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { QuorateClient } from '../../../src/client/index.ts';
import {
  type CliCall,
  type CliResult,
  cli,
  startCli,
  TestCluster,
  temporary,
} from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { freePort } from '../../support/manager/process-helpers.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

const EXIT_CODE_REMOVED = 78;

/** Managers by name, each with its directory and its ports. */
class Operator {
  readonly #t: Test;
  readonly #directory: string;
  readonly #ports = new Map<string, readonly [api: number, peer: number]>();
  readonly #running = new Map<string, CliCall>();
  #client: QuorateClient | null = null;

  private constructor(t: Test, ports: Map<string, readonly [number, number]>) {
    this.#t = t;
    this.#directory = temporary(t);
    this.#ports = ports;
    t.teardown(() => this.#client?.close());
  }

  /** Where `init` must write the admin token. */
  get tokenFile(): string {
    return join(this.#directory, 'token');
  }

  get client(): QuorateClient {
    this.#client ??= new QuorateClient({
      managers: this.addresses,
      token: readFileSync(this.tokenFile, 'utf8').trim(),
      requestTimeout: 60_000,
    });
    return this.#client;
  }

  static async of(t: Test, names: readonly string[]): Promise<Operator> {
    const ports = new Map<string, readonly [number, number]>();
    for (const name of names) ports.set(name, [await freePort(), await freePort()]);
    return new Operator(t, ports);
  }

  get addresses(): string[] {
    return [...this.#ports.values()].map(([api]) => `https://127.0.0.1:${api}`);
  }

  dataOf(name: string): string {
    return join(this.#directory, name);
  }

  run(...args: string[]): Promise<CliResult> {
    return cli(this.#t, args, {
      managers: this.addresses,
      env: { QUORATE_TOKEN_FILE: this.tokenFile },
    });
  }

  /** Starts manager `name` on the data directory of manager `of`. */
  start(name: string, of = name): CliCall {
    const [api, peer] = this.#ports.get(of) as readonly [number, number];
    const call = startCli(this.#t, [
      'manager',
      '--tls',
      '--name',
      name,
      '--data-dir',
      this.dataOf(of),
      '--listen',
      `127.0.0.1:${api}`,
      '--listen-peer',
      `127.0.0.1:${peer}`,
    ]);
    this.#running.set(name, call);
    return call;
  }

  process(name: string): ChildProcess {
    return (this.#running.get(name) as CliCall).process;
  }

  /** Waits for exactly these managers and roles. A disconnected manager counts as 'silent'. */
  waitForRoles(wanted: Record<string, string>): Promise<unknown> {
    let seen: Record<string, string> = {};
    const hasWantedRoles = async (): Promise<boolean> => {
      const managers = await this.client.managers.list();
      seen = Object.fromEntries(
        managers.map(({ name, role, silentMs }) => [name, silentMs > 0 ? 'silent' : role]),
      );
      return (
        JSON.stringify(Object.entries(seen).sort()) ===
        JSON.stringify(Object.entries(wanted).sort())
      );
    };
    return waitFor(JSON.stringify(wanted), hasWantedRoles, () => JSON.stringify(seen));
  }
}

t.test('managers join, vote in odd numbers, hand over, leave and come back', async (t) => {
  const operator = await Operator.of(t, ['m1', 'm2', 'm3', 'm4']);
  const { addresses } = operator;
  const first = (addresses[0] as string).replace('https://', '');

  t.match(
    await operator.run('init', '--data-dir', operator.dataOf('m1'), '--out', operator.tokenFile),
    { code: 0, stdout: /bootstraps cluster/ },
  );
  t.match(await operator.run('init', '--data-dir', operator.dataOf('m1')), {
    code: 2,
    stderr: /was prepared before/,
  });
  operator.start('m1');
  await operator.waitForRoles({ m1: 'leader' });

  // The second manager is only a learner until a third makes the number odd.
  t.match(await operator.run('managers', 'add', 'm2'), {
    code: 0,
    stdout: new RegExp(
      `^quorate join ${first} --data-dir DIRECTORY.*\nquorate manager .*--name m2`,
    ),
  });
  t.match(await operator.run('managers', 'add', 'm1'), {
    code: 5,
    stderr: /nameConflict.*m1 is alive/,
  });

  await operator.run('join', first, '--data-dir', operator.dataOf('m2'));
  operator.start('m2');
  await operator.waitForRoles({ m1: 'leader', m2: 'learner' });

  await operator.run('join', first, '--data-dir', operator.dataOf('m3'));
  operator.start('m3');
  await operator.waitForRoles({ m1: 'leader', m2: 'follower', m3: 'follower' });

  // A fourth manager asks for a name that is taken.
  await operator.run('join', first, '--data-dir', operator.dataOf('m4'));
  const another = operator.start('m2', 'm4');
  await waitFor(
    'a second m2 to be refused',
    () => /"code":"nameConflict"/.test(another.stderr()),
    another.stderr,
  );
  t.match(
    another.stderr(),
    /m2 is alive at https:\S+, connected for \d+ s\. Give this manager another --name/,
  );
  another.process.kill('SIGTERM');
  t.equal((await another.done).code, 0, 'it can be stopped while it waits');

  t.match(await operator.run('managers', 'address', 'm2', '127.0.0.1:1', '127.0.0.1:2'), {
    code: 2,
    stderr: /m2 is connected and reports its own addresses.*--advertise/,
  });
  t.match(await operator.run('managers', 'transfer', 'm2'), { code: 0, stdout: 'm2 leads\n' });
  t.match(await operator.run('managers', 'ok-to-stop', 'm1'), { code: 0, stdout: 'm1 may stop\n' });

  // With m3 down, the quorum needs m1.
  operator.process('m3').kill('SIGKILL');
  await operator.waitForRoles({ m1: 'follower', m2: 'leader', m3: 'silent' });
  t.match(await operator.run('managers', 'ok-to-stop', 'm1'), {
    code: 1,
    stderr: /quorumAtRisk.*without m1 only 1 of 3 voters can be reached and have caught up/,
  });
  t.match(await operator.run('managers', 'remove', 'm1'), {
    code: 5,
    stderr: /quorumAtRisk.*Start or replace the others first/,
  });
  t.match(await operator.run('managers', 'demote', 'm1'), {
    code: 5,
    stderr: /quorumAtRisk.*m1 cannot be demoted/,
  });
  t.match(await operator.run('managers', 'remove', 'm9'), {
    code: 4,
    stderr: /managerNotFound.*the cluster has m1, m2, m3/,
  });

  const waiting = operator.run('managers', 'ok-to-stop', 'm1', '--wait', '60s');
  operator.start('m3');
  t.match(await waiting, { code: 0 }, 'it waits for m3');
  await operator.waitForRoles({ m1: 'follower', m2: 'leader', m3: 'follower' });

  // The leader is removed, and cannot start again.
  t.match(await operator.run('managers', 'transfer', 'm1'), { code: 0 });
  const removed = operator.run('managers', 'remove', 'm1');
  const exitCode = await new Promise((resolve) => operator.process('m1').once('exit', resolve));
  t.equal(exitCode, EXIT_CODE_REMOVED, 'a code that systemd does not restart');
  t.match(await removed, { code: 0 }, 'the leader itself is removed, and may not answer any more');
  t.match((await removed).stderr, /only m2 and m3 vote now, so the next failure .* will stop/);
  t.match(await operator.start('m1').done, {
    code: EXIT_CODE_REMOVED,
    stderr: /managerRemoved.*manager m1 is no longer a member of the cluster: it was removed/,
  });

  // With --rejoin, it moves its old data aside, and returns as a new member.
  const second = (addresses[1] as string).replace('https://', '');
  t.match(await operator.run('join', second, '--data-dir', operator.dataOf('m1')), {
    code: 2,
    stderr: /join ADDRESS --rejoin/,
  });
  t.match(await operator.run('join', second, '--data-dir', operator.dataOf('m1'), '--rejoin'), {
    code: 0,
    stdout: /retired\.1\)/,
  });
  t.match(await operator.run('managers', 'transfer', 'm2'), { code: 0 });
  operator.start('m1');
  await operator.waitForRoles({ m1: 'follower', m2: 'leader', m3: 'follower' });
});

t.test('--rejoin moves damaged data aside, unless it is in use or not of a manager', async (t) => {
  const cluster = await TestCluster.start(t, { managers: 1, workers: [] });
  const rejoin = (directory: string) =>
    cli(t, ['join', cluster.local.addresses[0] as string, '--rejoin', '--data-dir', directory], {
      managers: cluster.local.addresses,
    });
  const list = (directory: string) => readdirSync(directory).sort();

  const foreign = temporary(t);
  mkdirSync(join(foreign, 'db'));
  t.match(await rejoin(foreign), { stderr: /storageDamaged/ });
  t.strictSame(list(foreign), ['db']);

  // The manager's file `position` is overwritten in the first round, and deleted in the second.
  for (const damage of [(path: string) => writeFileSync(path, 'damaged'), rmSync]) {
    const directory = temporary(t);
    await cli(t, ['init', '--data-dir', directory]);
    const [api, peer] = [await freePort(), await freePort()];
    const manager = startCli(t, [
      ...['manager', '--data-dir', directory, '--name', 'old'],
      ...['--listen', `127.0.0.1:${api}`, '--listen-peer', `127.0.0.1:${peer}`],
    ]);
    await waitFor('it to serve', () => /serves/.test(manager.stdout()), manager.stderr);

    // The manager keeps the old file open, and so cannot overwrite the damage.
    const position = join(directory, 'position');
    rmSync(position);
    writeFileSync(position, '');
    damage(position);
    t.match(await rejoin(directory), { stderr: /storageLocked/ });
    manager.process.kill('SIGKILL');
    await manager.done;

    // Once the manager is dead, its data is moved aside, and only the marker `joining` is new.
    const files = list(join(directory, 'db'));
    const { code, stdout, stderr } = await rejoin(directory);
    t.equal(code, 0, stderr);
    const aside = /old data is in (.+)\)/.exec(stdout)?.[1] ?? '';
    t.strictSame(list(join(aside, 'db')), files);
    t.strictSame(
      list(directory).filter((name) => ['db', 'position', 'start', 'joining'].includes(name)),
      ['joining'],
    );
  }
});

t.test('a worker learns of managers that join later, and outlives its first manager', async (t) => {
  const operator = await Operator.of(t, ['m1', 'm2', 'm3']);
  const [first = ''] = operator.addresses;
  await operator.run('init', '--data-dir', operator.dataOf('m1'), '--out', operator.tokenFile);
  operator.start('m1');
  await operator.waitForRoles({ m1: 'leader' });

  const directory = operator.dataOf('worker');
  const worker = startCli(t, ['worker', '--node', 'w', '--data-dir', directory], {
    managers: [first],
    env: { QUORATE_TOKEN_FILE: operator.tokenFile },
  });
  const countRegistrations = () => worker.stderr().match(/\bregistered\b/g)?.length ?? 0;
  await waitFor('the registration', () => countRegistrations() > 0, worker.stderr);

  for (const name of ['m2', 'm3']) {
    await operator.run('join', new URL(first).host, '--data-dir', operator.dataOf(name));
    operator.start(name);
  }
  await operator.waitForRoles({ m1: 'leader', m2: 'follower', m3: 'follower' });

  const files = readdirSync(directory, { recursive: true, encoding: 'utf8' });
  const file = join(directory, files.find((name) => name.endsWith('managers.json')) ?? '');
  await waitFor('the stored addresses', () =>
    operator.addresses.every((address) => readFileSync(file, 'utf8').includes(address)),
  );

  // The list already shows followers during the joint change, when no election can succeed without
  // m1. The verification returns once the followers have the entry that ends that change.
  await waitFor('a spare voter', async () => {
    const { cluster } = await operator.client.cluster.getOverview();
    return cluster.failureTolerance === 1;
  });
  await operator.client.cluster.verify();

  const before = countRegistrations();
  operator.process('m1').kill('SIGKILL');
  await waitFor('the next registration', () => countRegistrations() > before, worker.stderr);
  t.pass('the worker has found the new leader');
});
