/** Each container option must have the same effect as the matching flag of `docker run`. */

import { ENGINE, IMAGE, PrivateEngine } from '../../support/containers/private-engine.ts';
import { TestCluster } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { WAIT_MS, waitFor } from '../../support/wait.ts';

t.setTimeout(0);
const WAIT = { timeout: WAIT_MS };
/** What the worker permits with `--grant`. Without a grant, it takes no task with that option. */
const GRANTS = [
  'cap=NET_ADMIN',
  'cap=MKNOD',
  'cap=SETUID',
  'device=/dev/zero',
  'device=/dev/absent',
  'sysctl=net.core.somaxconn',
  'group=44',
  'label=traefik.*',
  'privileged',
];

/** A shell command that prints the lines with `word`. The test image has no grep. */
const grep = (word: string, file: string): string =>
  `while read -r line; do case $line in *${word}*) echo $line;; esac; done < ${file}`;
/** Prints the mask of capabilities in hexadecimal. NET_ADMIN is 0x1000, and MKNOD 0x8000000. */
const CAPABILITIES = grep('CapEff', '/proc/self/status');
const HOSTS = grep('.test', '/etc/hosts');
const extraHosts = ['db.test=10.9.8.7', 'six.test:[fd00::1]', 'node.test:host-gateway'];
const ADD_HOSTS =
  '--add-host db.test:10.9.8.7 --add-host six.test:fd00::1 --add-host node.test:host-gateway';

/** Quorate's options, Docker's flags, a script that shows the effect, and its expected output. */
const CASES: [options: object, flags: string, script: string, output: RegExp][] = [
  [{ extraHosts, network: 'bridge' }, ADD_HOSTS, HOSTS, /^[\d.]+ node.test$/m],
  [
    { tmpfs: ['/cache:size=1m,exec'] },
    '--tmpfs /cache:size=1m,exec',
    grep('/cache', '/proc/mounts'),
    /tmpfs rw,nosuid,nodev,relatime,size=1024k/,
  ],
  [{ capDrop: ['ALL'] }, '--cap-drop ALL', CAPABILITIES, / 0{16}$/],
  [
    { capDrop: ['ALL'], capAdd: ['NET_ADMIN'] },
    '--cap-drop ALL --cap-add NET_ADMIN',
    CAPABILITIES,
    / 0+1000$/,
  ],
  [{ capAdd: ['MKNOD'] }, '--cap-add MKNOD', CAPABILITIES, /8.{6}$/],
  [
    { devicePaths: ['/dev/zero:/dev/given:r'] },
    '--device /dev/zero:/dev/given:r',
    '[ -c /dev/given ] && head -c 1 /dev/given | cat -v',
    /^\^@$/,
  ],
  [
    { sysctls: { 'net.core.somaxconn': 77 } },
    '--sysctl net.core.somaxconn=77',
    'cat /proc/sys/net/core/somaxconn',
    /^77$/,
  ],
  [{ groupAdd: [44] }, '--group-add 44', 'id -G', / 44$/],
  [
    { privileged: true },
    '--privileged',
    `${CAPABILITIES}; ${grep('NoNewPrivs', '/proc/self/status')}`,
    /ffff\nNoNewPrivs: 0$/,
  ],
];

t.test(
  'options for the engine',
  { skip: PrivateEngine.missing() ?? false, timeout: 0 },
  async (t) => {
    const engine = await PrivateEngine.start({ hasBridge: true, hasFirewall: true });
    t.teardown(() => engine.close());
    const cluster = await TestCluster.start(t, {
      managers: 1,
      managerArgs: ['--lease', '2m'],
      workers: [],
      workerArgs: ['--docker-host', engine.socket, '--drain-timeout', '0s'],
    });
    const { client, local } = cluster;
    const startWorker = (grants: string[]) =>
      local.startWorker(
        'w1',
        grants.flatMap((grant) => ['--grant', grant]),
      ).ready;
    await startWorker(GRANTS);

    const CONTAINER = { image: IMAGE, network: 'none', command: ['sleep', '999'] };
    const update = { minHealthyTime: 0, maxSurge: 0, maxFailures: 0 };
    const submit = (id: string, options: object) =>
      client.submit({ id, maxAttempts: 1, run: { type: 'container', ...CONTAINER, ...options } });
    const runPlain = (flags: string, script: string): string =>
      engine.docker('run', '--rm', ...flags.split(' '), IMAGE, 'sh', '-c', script);
    const find = (label: string): string => engine.docker('ps', '-q', '-f', `label=${label}`);

    for (const [index, [options, flags, script, expected]] of CASES.entries()) {
      await submit(`t${index}`, { ...options, command: ['sh', '-c', script] });
      const { result } = await client.waitFor(`t${index}`, WAIT);
      const output = result?.error ?? result?.output.trim();
      if (flags === '--privileged' && output?.includes('unable to apply caps')) {
        t.throws(() => runPlain(flags, script), { message: /unable to apply caps/ });
        t.pass(flags, { skip: 'root lacks a capability here, so this engine refuses it to all' });
        continue;
      }
      t.match(output, expected, flags);
      t.equal(output, runPlain('network' in options ? flags : `--network none ${flags}`, script));
    }

    await t.test(
      'the init can signal a program that changes its user',
      { timeout: 0 },
      async (t) => {
        await submit('kill', {
          capDrop: ['ALL'],
          capAdd: ['SETUID'],
          command: ['sh', '-c', CAPABILITIES],
        });

        // 0xa0 is the mask of SETUID and KILL.
        t.match((await client.waitFor('kill', WAIT)).result, { output: / 0+a0\n$/ });
      },
    );

    await t.test(
      'an application gets the options too, but its migration gets no labels',
      { timeout: 0 },
      async (t) => {
        const { network: _, ...container } = CONTAINER;
        const web = {
          ...container,
          update,
          extraHosts,
          volumes: [{ name: 'data', target: '/data' }],
          tmpfs: ['/data/cache'],
          containerLabels: { 'traefik.enable': true },
          beforeRollout: { command: ['sh', '-ec', `touch /data/cache/a; [ -n "$(${HOSTS})" ]`] },
        };
        await client.apply({ name: 'shop', services: { web } });
        await client.services.waitFor('shop.web', WAIT);

        const hosts = engine.docker('exec', find('traefik.enable=true'), 'sh', '-c', HOSTS);
        t.match(hosts, /^10.9.8.7 db.test\nfd00::1 six.test\n[\d.]+\.1 node.test$/);

        if (ENGINE !== 'docker') return;
        t.equal(hosts, runPlain(ADD_HOSTS, HOSTS));
        // Only one container has ever started with the label, so the migration did not have it.
        const filters = ['-f', 'event=start', '-f', 'label=traefik.enable'];
        t.equal(
          engine.docker('events', '--since', '1h', '--until', '0s', ...filters).split('\n').length,
          1,
        );
      },
    );

    await t.test(
      'a preflight finds a missing device before the stop',
      { timeout: 0 },
      async (t) => {
        const vpn = {
          ...CONTAINER,
          update,
          capAdd: ['NET_ADMIN'],
          containerLabels: { 'traefik.vpn': '' },
        };
        await client.services.upsert('vpn', vpn);
        await client.services.waitFor('vpn', WAIT);
        const before = find('traefik.vpn');

        await client.services.upsert('vpn', { ...vpn, devicePaths: ['/dev/absent'] });
        await t.rejects(client.services.waitFor('vpn', WAIT), { message: /\/dev\/absent/ });
        t.equal(find('traefik.vpn'), before);
      },
    );

    await t.test('a worker adopts only what it still grants', { timeout: 0 }, async (t) => {
      await submit('job', { groupAdd: [44] });
      await waitFor('the job', () => find('quorate.task=job') !== '');
      const web = find('traefik.enable');

      // Of the earlier subtests' services, shop.web needs only this grant. `vpn` and the job need
      // more.
      await cluster.killWorker('w1');
      await startWorker(['label=traefik.*']);
      t.equal(engine.docker('ps', '-q'), web);
      await waitFor('the reason', async () =>
        (await client.services.get('vpn')).blocked?.includes('--grant cap=NET_ADMIN'),
      );

      await submit('later', { privileged: true });
      t.match(await cluster.cli('explain', 'later'), {
        stdout: /Start a worker with --grant privileged/,
      });
    });
  },
);
