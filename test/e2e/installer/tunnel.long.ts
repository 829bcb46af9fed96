/**
 * The commands of a user who reaches a cluster only through SSH.
 *
 * `runInBed` provides empty machines with real systemd and sshd, and this process plays the user's
 * computer. `machine.run` runs a script as root, and rejects if the script fails. A command opens
 * its tunnels over shared SSH connections, which stay in the background for the next command. The
 * exit code 3 means that the cluster is unreachable.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { KEY_PARAMETER, keyHeader } from '../../../src/protocol/dashboard-pages.ts';
import { routes } from '../../../src/protocol/routes.ts';
import { loginHeader } from '../../../src/protocol/token.ts';
import { saveLogin } from '../../../src/terminal/ssh-tunnel.ts';
import { CLI } from '../../support/command.ts';
import t from '../../support/exact-tap.ts';
import { containing } from '../../support/pattern.ts';
import { waitFor } from '../../support/wait.ts';
import { runInBed } from './bed.ts';
import { runProgram } from './machine.ts';

await runInBed(async (bed) => {
  const machines = [await bed.add('a1'), await bed.add('a2'), await bed.add('a3')] as const;
  const quorate = (...args: string[]) => bed.run(process.execPath, [CLI, ...args]);

  const children: ChildProcess[] = [];
  const start = (program: string, ...args: string[]) => {
    const child = spawn(program, args, { env: bed.env, cwd: bed.home });
    children.push(child);
    let output = '';
    for (const stream of [child.stdout, child.stderr])
      stream.on('data', (chunk) => {
        output += chunk;
      });
    const waitForOutput = (pattern: RegExp) =>
      waitFor(
        `${pattern}`,
        () => pattern.exec(output),
        () => output,
      );
    return { child, waitForOutput };
  };

  /** A shared connection in the background calls itself `ssh: SOCKET [mux]`, and is not counted. */
  const countTunnels = async () =>
    Number((await bed.run('pgrep', ['--count', '--full', '^ssh '])).stdout);
  /** The local ports on which an ssh process listens. */
  const listPorts = async () =>
    (await bed.run('ss', ['-ltnp'])).stdout.split('\n').filter((line) => line.includes('"ssh"'));

  /** The folder of the control sockets of the shared connections. 0 is the user's id. */
  const sockets = join(bed.env['TMPDIR'] as string, 'quorate-ssh-0');
  const endSharedConnections = async () => {
    for (const name of readdirSync(sockets))
      await bed.run('ssh', ['-S', join(sockets, name), '-O', 'exit', 'any']);
  };

  // Only the network of a machine matters here, so its agent runs this build from the host's files.
  await quorate('init', '--data-dir', 'a1', '--out', 'admin');
  const initialCluster = machines.map(({ name, address }) => `${name}=${address}:7101`).join();
  const agents = machines.map(({ name, address, pid }) =>
    start(
      'nsenter',
      ...['--target', `${pid}`, '--net', process.execPath, CLI, 'agent'],
      ...['--name', name, '--data-dir', name, '--initial-cluster', initialCluster],
      ...['--token-file', 'admin', '--allow', 'exec', '--listen-metrics', `${address}:9464`],
    ),
  );
  for (const agent of agents) await agent.waitForOutput(/serves https:\S+ \(data/);

  const token = readFileSync(join(bed.home, 'admin'), 'utf8').trim();
  const tunnel = Object.fromEntries(
    machines.map((machine) => [`https://${machine.address}:7101`, machine.ssh]),
  );
  const addresses = Object.keys(tunnel).join();
  process.env['XDG_CONFIG_HOME'] = join(bed.home, '.config');

  await t.test('a login gets a tunnel only if it needs one', async (t) => {
    t.same(await saveLogin({ name: 'shop', token, machines: tunnel }), { isTunnelled: false });
    await waitFor('three voters', async () => {
      const { stdout } = await quorate('managers', '--json');
      return stdout.match(/"role":"(leader|follower)"/g)?.length === 3;
    });

    bed.setPrivateNetworkReachable(false);
    t.same(await saveLogin({ name: 'shop', token, machines: tunnel }), { isTunnelled: true });
    t.match((await quorate('login')).stdout, containing('(through SSH)'));
  });

  await t.test('commands work through the tunnel, and leave no port open', async (t) => {
    const { managers } = JSON.parse((await quorate('status', '--json')).stdout);
    t.match(managers, [{ error: null }, { error: null }, { error: null }]);
    t.match(await quorate('run', '--quiet', '--id', 'hi', '--', 'echo', 'hi'), {
      stdout: 'hi\n',
      stderr: '',
    });
    t.match(await quorate('logs', 'hi'), { code: 0, stdout: 'hi\n' });
    t.match(await quorate('backup', 'backup'), { code: 0 });
    t.match(await quorate('nodes', '--managers', addresses), { code: 0 }, 'with named managers');
    t.match(await quorate('login', addresses, '--token-file', 'admin'), { code: 0 });
    t.match(await quorate('nodes'), { code: 0 }, 'a second login keeps the tunnel');

    const follower = start(process.execPath, CLI, 'run', '--', 'sh', '-c', 'echo up; sleep 600');
    await follower.waitForOutput(/^up$/m);
    t.ok((await countTunnels()) > 0);

    follower.child.kill('SIGKILL');
    await waitFor('the end of every tunnel', async () => (await countTunnels()) === 0);
    await waitFor('the end of every port', async () => (await listPorts()).length === 0);
    t.equal(statSync(sockets).mode & 0o777, 0o700);
  });

  await t.test('commands work behind ufw limit, and share their connections', async (t) => {
    await endSharedConnections();
    // These are the rules that `ufw limit ssh` writes. They reject the sixth connection in 30
    // seconds.
    const rule = 'iptables -A INPUT -p tcp --dport 22 -m conntrack --ctstate NEW -m recent';
    for (const machine of machines)
      await machine.run(`${rule} --set; ${rule} --update --seconds 30 --hitcount 6 -j REJECT`);

    const countLogins = async () =>
      Number(await machines[1].run('journalctl --sync; journalctl -u ssh | grep -c Accepted'));
    const logins = await countLogins();
    for (let count = 0; count < 8; count++) t.match(await quorate('nodes'), { code: 0 });
    t.equal(await countLogins(), logins + 1);

    await endSharedConnections();
    // Use up the limit of each machine, so that the next command is refused.
    for (const { ssh } of machines)
      await waitFor('a refusal', async () => (await bed.run('ssh', [ssh, 'true'])).code !== 0);
    t.match(await quorate('nodes'), { code: 3, stderr: /Connection refused.*ufw limit/ });
    for (const machine of machines) await machine.run('iptables -F');
  });

  await t.test('a shared connection ends by itself when it is no longer used', async (t) => {
    t.match(await quorate('nodes'), { code: 0 });
    t.not(readdirSync(sockets).length, 0);
    const isEmpty = () => readdirSync(sockets).length === 0;
    await waitFor('the end of the connections', isEmpty, () => '', 180_000);
  });

  await t.test("the user's shared connection is used, and keeps no port open", async (t) => {
    const config = join(bed.home, '.ssh/config');
    const before = readFileSync(config, 'utf8');
    writeFileSync(
      config,
      `${before}Host a1\n  ControlMaster auto\n  ControlPath ~/master\n  LocalForward 127.0.0.1:2222 127.0.0.1:22\n`,
    );
    const master = start('ssh', machines[0].ssh, 'echo connected; cat');
    await master.waitForOutput(/connected/);

    const countLogins = () => machines[0].run('journalctl -u ssh | grep -c Accepted');
    const logins = await countLogins();
    t.match(await quorate('nodes', '--managers', Object.keys(tunnel)[0] as string), { code: 0 });
    t.equal(await countLogins(), logins);
    await waitFor('the forwarding to end', async () => (await listPorts()).length <= 1);
    t.match(await listPorts(), [/:2222 /], "the user's own port stays open");

    master.child.kill();
    writeFileSync(config, before);
  });

  await t.test("an application gets the managers' own addresses", async (t) => {
    const service = "{ run: [sleep, '600'], env: { MANAGERS: '${cluster.managers}' } }";
    writeFileSync(join(bed.home, 'app.yaml'), `name: app\nservices:\n  web: ${service}\n`);
    t.match(await quorate('apply', 'app.yaml', '--detach'), { code: 0 });
    t.match((await quorate('services', 'show', 'app.web', '--json')).stdout, containing(addresses));
  });

  const skip = await runProgram('prometheus', ['--version']).then(
    () => false,
    () => 'prometheus is not installed',
  );
  await t.test('Prometheus scrapes every process through SSH', { skip }, async (t) => {
    const { stdout } = await quorate('prometheus', 'monitoring');
    // The output has two indented commands, which start the tunnel and Prometheus.
    const [ssh = '', prometheus = ''] = stdout.match(/(?<=^ {2}).*/gm) ?? [];
    const file = join(bed.home, 'monitoring/prometheus-ssh.yml');
    writeFileSync(file, readFileSync(file, 'utf8').replaceAll('15s', '1s'));
    const started = [ssh, prometheus].map((line) => start('sh', '-c', `exec ${line}`));

    let seen = '';
    const isScraped = async () => {
      const response = await fetch('http://127.0.0.1:9090/api/v1/targets').catch(() => null);
      seen = (await response?.text()) ?? '';
      return seen.match(/"health":"up"/g)?.length === 6;
    };
    await t.resolves(waitFor('three managers and three workers', isScraped, () => seen));
    for (const { child } of started) child.kill('SIGKILL');
  });

  await t.test('commands and an open dashboard survive the loss of a machine', async (t) => {
    const dashboard = start(process.execPath, CLI, 'dashboard', '--no-open');
    const url = new URL((await dashboard.waitForOutput(/http:\S+/))[0]);
    // Log in as the page would, with the key in the printed URL.
    const login = await fetch(new URL(routes.createLogin.path, url), {
      method: 'POST',
      headers: { authorization: keyHeader(url.searchParams.get(KEY_PARAMETER) ?? '') },
    });
    const { credential } = (await login.json()) as { credential: string };
    const headers = { authorization: loginHeader(credential) };
    const works = async () => (await fetch(new URL('/v1/nodes', url), { headers })).ok;
    t.equal(await works(), true);

    await machines[0].kill();
    agents[0]?.child.kill('SIGKILL');
    await waitFor('the dashboard', works);
    t.match(await quorate('status'), { code: 0 });
    t.match(await quorate('submit', '--', 'true'), { code: 0 });

    await endSharedConnections();
    await t.resolves(waitFor('new tunnels', works), 'a tunnel that has ended is opened again');
    dashboard.child.kill();
    await once(dashboard.child, 'exit');
  });

  await t.test('an error says what ssh has complained about', async (t) => {
    await machines[0].boot();
    const configure = async (line: string) => {
      for (const machine of machines)
        await machine.run(`echo '${line}' > /etc/ssh/sshd_config.d/a.conf; systemctl restart ssh`);
      await endSharedConnections();
    };

    await configure('AllowTcpForwarding no');
    t.match(await quorate('status'), { code: 3, stderr: containing('AllowTcpForwarding') });
    await configure('PubkeyAuthentication no');
    t.match(await quorate('nodes'), { code: 3, stderr: /ssh root@a1: .*Permission denied/ });
  });

  for (const child of children) child.kill('SIGKILL');
});
