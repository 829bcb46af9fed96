/**
 * Follows docs/operations/setup.md#behind-one-url with a real nginx and a real Traefik. The users are in a
 * network namespace of their own, from which only the proxy can be reached.
 */

import { execFileSync, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Child } from '../../../src/cli/lib/processes/children.ts';
import { callUnverified } from '../../../src/client/access/fetch-ca.ts';
import { withSystemCa } from '../../../src/protocol/token.ts';
import { CLI } from '../../support/command.ts';
import { rerunInOwnNetwork } from '../../support/containers/network-node.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import { BLOCKS, Terminal } from '../../support/e2e/pages.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { LocalCluster } from '../../support/local-cluster.ts';
import { linkPackage } from '../../support/own-package.ts';
import { waitFor } from '../../support/wait.ts';
import { openBrowser } from '../browser/browser.ts';

t.setTimeout(0);

import { SERVERLESS_FUNCTION, TRAEFIK_ROUTES } from './hosting-files.ts';

const ADDRESS = 'https://jobs.example';
const PAGE = BLOCKS.filter(
  ({ page, heading }) => page === 'docs/operations/setup.md' && heading === 'Behind one URL',
);
const getBlock = (start: string): string =>
  PAGE.find(({ text }) => text.startsWith(start))?.text ?? '';
const sh = (script: string, cwd?: string): string =>
  execFileSync('sh', ['-ec', script], { cwd, encoding: 'utf8', stdio: 'pipe' });
const lacks = (tool: string): string | false =>
  spawnSync('sh', ['-c', `command -v ${tool}`]).status !== 0 &&
  `NOT CHECKED: ${tool} is not installed`;

/** Starts a command, which ends with the test. */
function start(t: Test, command: string, env: NodeJS.ProcessEnv = {}) {
  const child = spawn('sh', ['-c', `exec ${command} 2>&1`], { env: { ...process.env, ...env } });
  const closed = once(child, 'close');
  let text = '';
  child.stdout.on('data', (chunk) => {
    text += chunk;
  });

  const stop = async (signal?: NodeJS.Signals): Promise<void> => {
    child.kill(signal);
    await closed;
  };
  t.teardown(() => stop());

  const untilPrinted = (pattern: RegExp) =>
    waitFor(
      command,
      () => {
        if (child.exitCode) throw new Error(text);
        return pattern.exec(text)?.[0];
      },
      () => text,
    );
  return { child, stop, untilPrinted };
}

interface Site {
  readonly folder: string;
  /** The prefix of a command that runs among the users. */
  readonly inside: string;
}

/**
 * Creates the users' network (10.9.0.2), and links it to the proxy's address (10.9.0.1). That
 * address gets the name jobs.example, and a certificate that the users trust.
 */
async function createSite(t: Test): Promise<Site> {
  const folder = temporary(t);
  const { child, untilPrinted } = start(t, "unshare --net sh -c 'echo ready; exec cat'");
  await untilPrinted(/ready/);
  const inside = `nsenter -t ${child.pid} --net env NODE_EXTRA_CA_CERTS=${folder}/jobs.pem`;
  sh(
    `ip link add proxy type veth peer name users netns ${child.pid}
    ip address add 10.9.0.1/24 dev proxy; ip link set proxy up
    ${inside} sh -ec 'ip address add 10.9.0.2/24 dev users; ip link set users up; ip link set lo up'
    printf '10.9.0.1 jobs.example\\n127.0.0.1 localhost\\n' >hosts; mount --bind hosts /etc/hosts
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=jobs.example \
      -addext subjectAltName=DNS:jobs.example -keyout jobs.key -out jobs.pem`,
    folder,
  );
  return { folder, inside };
}

/** Both proxies end a silent request after 3 s, and cut all connections in a reload. */
async function startProxy(t: Test, site: Site, kind: 'nginx' | 'traefik', managers: number) {
  const folder = temporary(t);
  // The page's managers 10.0.0.N become local ports. With one manager, all lead to that manager.
  const adapt = (text: string): string =>
    text
      .replaceAll('/etc/ssl', site.folder)
      .replace(/10\.0\.0\.(\d):8080/g, (_, id) => `127.0.0.1:${8080 + Math.min(id, managers)}`);
  writeFileSync(join(folder, 'dynamic.yml'), adapt(TRAEFIK_ROUTES));
  writeFileSync(
    join(folder, 'nginx.conf'),
    `daemon off; user root; pid pid; worker_shutdown_timeout 100ms; events {}
    http { access_log access.log; client_body_temp_path body; proxy_temp_path proxy;
    proxy_read_timeout 3s; proxy_next_upstream error; ${adapt(getBlock('# nginx.conf'))} }`,
  );

  const command = {
    nginx: `nginx -p ${folder} -c nginx.conf -e stderr`,
    traefik: `traefik --entryPoints.web.address=:443 --providers.file.filename=${folder}/dynamic.yml --accessLog.filePath=${folder}/access.log --serversTransport.forwardingTimeouts.responseHeaderTimeout=3s --global.checkNewVersion=false`,
  }[kind];
  let proxy = start(t, command);
  const getLog = (): string => readFileSync(join(folder, 'access.log'), 'utf8');
  await waitFor('the proxy', async () => {
    const result = await callUnverified(ADDRESS, 'getLeader', { timeoutMs: 5000 });
    return result.kind === 'rejected' && result.problem.code === 'tokenMissing';
  });

  return {
    /** The requests of the users, each with its status. */
    getRequests: () =>
      [...getLog().matchAll(/^10\.9\.0\.2 .*?"(\S+ \S+) \S+" (\d+)/gm)].map(
        ([, line, status]) => `${line} ${status}`,
      ),
    async reload(): Promise<void> {
      if (kind === 'nginx') return void proxy.child.kill('SIGHUP');
      await proxy.stop('SIGKILL');
      proxy = start(t, command);
    },
  };
}

/** A shell whose `quorate` runs among the users. It also has the page's function.mjs. */
function openTerminal(t: Test, { inside }: Site): Terminal {
  const terminal = new Terminal(t);
  terminal.addProgram('quorate', `exec ${inside} '${process.execPath}' '${CLI}' "$@"`);
  linkPackage(terminal.home);
  writeFileSync(
    join(terminal.home, 'function.mjs'),
    `${SERVERLESS_FUNCTION}console.log((await handler({ orderId: 7 })).id);`,
  );
  return terminal;
}

async function testPlatform(t: Test, site: Site): Promise<void> {
  const platform = new Terminal(t, { PORT: '8081', QUORATE_EXEC_USER: undefined });
  // The page's first two commands run on the platform, and the others on a user's machine.
  const [agent = '', create = '', ...commands] = PAGE.filter(
    ({ language }) => language === 'sh',
  ).flatMap(({ text }) => text.replaceAll(' /data', ' ./data').trim().split('\n'));
  await platform.run(agent);
  await startProxy(t, site, 'nginx', 1);

  const user = openTerminal(t, site);
  const token = /quorate_\w+/.exec(await platform.run(create))?.[0] ?? '';
  writeFileSync(join(user.home, 'admin-token'), token);

  let output = '';
  for (const command of commands) output = await user.run(command);
  t.match(output, /leader +jobs\n.*nodes +2 /s);

  const browser = await openBrowser(t);
  if (browser === null) return;
  const page = await browser.newPage({ ignoreHTTPSErrors: true });
  await page.goto(`${ADDRESS}/nodes`);
  await page.getByLabel('Token').fill(token);
  await page.keyboard.press('Enter');
  await t.resolves(page.getByText('build-1').first().waitFor(), 'the dashboard shows the worker');
}

async function testCluster(t: Test, site: Site, kind: 'nginx' | 'traefik'): Promise<void> {
  const directory = temporary(t);
  const cluster = await LocalCluster.start({
    managers: 3,
    workers: [],
    directory,
    // A new process of Traefik can take longer than the default lease on a busy machine.
    managerArgs: kind === 'traefik' ? ['--lease', '30s'] : [],
    argsOf: (serverId) => ['--listen-proxy', `127.0.0.1:${8080 + serverId}`],
  });
  t.teardown(() => cluster.close());
  const proxy = await startProxy(t, site, kind, 3);

  // All traffic of the users is recorded, to be searched at the end.
  const captured = join(directory, 'capture');
  const capture = start(t, `${site.inside} tcpdump -i any -Z root -U -w ${captured}`);
  await capture.untilPrinted(/listening on/);

  const createToken = async (role: 'submit' | 'worker') =>
    withSystemCa((await cluster.client.tokens.create({ name: role, role })).token);
  const tokens = {
    APP_TOKEN: await createToken('submit'),
    WORKER_TOKEN: await createToken('worker'),
  };
  const user = openTerminal(t, site);

  t.equal(
    await user.run(
      `${site.inside} QUORATE_TOKEN=${tokens.APP_TOKEN} ${process.execPath} function.mjs`,
    ),
    'receipt-7\n',
  );
  await waitFor('the access log', () => proxy.getRequests().length > 0);
  t.match(proxy.getRequests(), [/^POST \/v1\/tasks\S* 20\d$/], 'the first submit is one request');

  // The CLI works through the proxy, once it trusts the system's certificates.
  const login = `quorate login jobs.example:443 --token-file ${cluster.tokenFile('admin')}`;
  await t.rejects(user.run(login), { message: /certificateUntrusted.*--system-ca/ });
  await user.run(`${login} --system-ca`);
  // The pattern finds the role after each manager's address.
  t.same((await user.run('quorate status')).match(/(?<=:\d+ +)[a-z]+/g)?.sort(), [
    'follower',
    'follower',
    'leader',
  ]);
  t.match(JSON.parse(await user.run('quorate login --json')), { managers: [ADDRESS] });

  // This application keeps three tasks running, and submits others until its stdin ends.
  const app = start(
    t,
    `${site.inside} ${process.execPath} ${join(import.meta.dirname, 'hosting-user.ts')}`,
    tokens,
  );
  await app.untilPrinted(/running/);
  const seeProgress = async (): Promise<void> => {
    const count = async () => (await cluster.client.cluster.get()).tasks.succeeded;
    const before = await count();
    await waitFor(
      'more tasks',
      async () => (await app.untilPrinted(/running/)) && (await count()) > before + 10,
    );
  };

  // It meets a timeout of the proxy, the death of the leader, and two reloads.
  await waitFor('an idle timeout', () => proxy.getRequests().some((line) => line.endsWith(' 504')));
  const leader = await cluster.leader();
  await Promise.all([cluster.kill(cluster.managers.get(leader) as Child), proxy.reload()]);
  await seeProgress();
  await proxy.reload();
  await seeProgress();

  app.child.stdin.end();
  const seen = JSON.parse(await app.untilPrinted(/^\{"starts".*\n/m));
  t.equal(seen.starts, 3, 'each running task has finished in its first attempt');
  t.same(seen.events, seen.submitted, 'each submit has succeeded, and has one event');

  await capture.stop();
  const bytes = readFileSync(captured, 'latin1');
  t.ok(bytes.includes('jobs.example'), 'the capture has the handshakes');
  t.notOk(/quorate_|authorization/i.test(bytes), 'and no token');
  t.equal(
    sh(`tcpdump -n -Z root -r ${captured} 'tcp and not port 443'`),
    '',
    'no other address was tried',
  );
}

const skip =
  (process.getuid?.() !== 0 && 'NOT CHECKED: a network namespace needs root') || lacks('tcpdump');
// The file runs itself again in a private network, and only that second run has the tests.
if (skip) t.test('hosting behind a proxy', { skip }, async () => {});
else if (!(await rerunInOwnNetwork(import.meta.filename)))
  t.test('hosting behind a proxy', async (t) => {
    const site = await createSite(t);
    await t.test('one agent on a platform', { skip: lacks('nginx') }, (t) => testPlatform(t, site));
    for (const kind of ['nginx', 'traefik'] as const)
      await t.test(`three managers behind ${kind}`, { skip: lacks(kind) }, (t) =>
        testCluster(t, site, kind),
      );
  });
