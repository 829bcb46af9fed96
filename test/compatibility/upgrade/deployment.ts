import { writeFileSync } from 'node:fs';
import { devNull } from 'node:os';
import { join } from 'node:path';
import type { Child } from '../../../src/cli/lib/processes/children.ts';
import type * as Sdk from '../../../src/client/index.ts';
import { quorate } from '../../chaos/upgrade.ts';
import { NetworkNode } from '../../support/containers/network-node.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import { addImage, writeApiCertificate } from '../../support/e2e/https.ts';
import type { Test } from '../../support/exact-tap.ts';
import { LocalCluster } from '../../support/local-cluster.ts';
import { BUILDS, importSdk, Machine, type Release, toMain } from './machine.ts';

export const MANAGERS = [1, 2, 3];
const SLOTS = 20;

export type Deployment = Awaited<ReturnType<typeof startDeployment>>;

/** Starts three managers with TLS and tokens, and two workers with engines, all of the old release. */
export async function startDeployment(t: Test) {
  const folder = temporary(t);
  const machines: Record<string, Machine> = {};
  const getMachine = (name: string): Machine => {
    machines[name] ??= new Machine(folder, name);
    return machines[name];
  };

  const cluster = await LocalCluster.start({
    managers: MANAGERS.length,
    workers: [],
    directory: folder,
    mainOf: (name) => getMachine(name.replace('manager ', 'm').replace('worker ', '')).main,
    onLog: (name, line) => t.comment(`${name}: ${line}`),
  });
  t.teardown(async () => void (await cluster.close()));

  // w2 shares the package of m2, so it runs without its files while the managers are upgraded.
  machines['w2'] = getMachine('m2');
  const startWorker = (node: NetworkNode): Promise<void> => {
    const { main, folder } = getMachine(node.name);
    return node.startWorker([
      ...[main, 'worker', '--managers', cluster.addresses.join(), ...cluster.tlsArgs('worker')],
      ...['--config', devNull, '--data-dir', join(folder, 'data'), '--log-level', 'warn'],
      ...[
        '--handlers',
        join(folder, 'all-handlers.ts'),
        '--slots',
        `${SLOTS}`,
        '--exec-user',
        'root',
      ],
    ]);
  };

  writeApiCertificate(folder);
  const startNode = async (): Promise<NetworkNode> => {
    const node = await NetworkNode.start({ hasFirewall: true });
    t.teardown(() => node.kill());
    await addImage(node.engine.env, folder);
    await startWorker(node);
    return node;
  };

  const sdks = { old: await importSdk('old'), new: await importSdk('new') };
  const connect = (release: Release, options: Partial<Sdk.QuorateClientOptions> = {}) => {
    const access = { managers: cluster.addresses, ...cluster.credentials };
    const client = new sdks[release].QuorateClient({ ...access, ...options });
    t.teardown(() => client.close());
    return client;
  };

  /** Runs the command that a machine has installed. Resolves to its stdout, or rejects. */
  const run = (machine: string, ...args: string[]): Promise<string> => runWith({}, machine, args);
  const runWith = async (variables: NodeJS.ProcessEnv, machine: string, args: string[]) => {
    const { code, stdout, stderr } = await quorate(getMachine(machine), cluster, args, variables);
    if (code !== 0)
      throw new Error(`quorate ${args.join(' ')} exits with ${code}: ${stdout}${stderr}`);
    return stdout;
  };

  return {
    folder,
    cluster,
    nodes: [await startNode(), await startNode()],
    sdks,
    connect,
    clients: { old: connect('old'), new: connect('new') },
    run,
    /** Runs the command of a release, whichever releases the machines have installed. */
    runRelease: (release: Release, ...args: string[]) =>
      quorate({ main: toMain(BUILDS[release]) }, cluster, args),
    install: (machine: string, release: Release): void => getMachine(machine).install(release),
    apply(file: object): Promise<string> {
      writeFileSync(join(folder, 'shop.yaml'), JSON.stringify(file));
      return run('m1', 'apply', join(folder, 'shop.yaml'), '--timeout', '3m');
    },
    /** Applies the file for Traefik that a release ships. This Traefik gets no certificates. */
    applyTraefik(release: Release): Promise<string> {
      const file = join(BUILDS[release], 'deploy/traefik/traefik.yaml');
      // Without QUORATE_MANAGERS, the file uses the addresses that the cluster lists.
      const variables = {
        QUORATE_MANAGERS: '',
        ACME_EMAIL: 'ops@shop.example',
        ACME_SERVER: 'https://127.0.0.1:1/directory',
      };
      const flags = ['--managers', cluster.addresses.join(), '--timeout', '3m'];
      return runWith(variables, 'm1', ['apply', file, ...flags]);
    },
    /** Installs a release, and does what `systemctl restart` does. The result may not be ready yet. */
    async restartManager(id: number, release: Release): Promise<Child> {
      getMachine(`m${id}`).install(release);
      const child = cluster.managers.get(id) as Child;
      if (child.alive) t.ok((await cluster.stopOne(child)).clean, `m${id} stops cleanly`);
      return cluster.startManager(id);
    },
    async restartWorker(node: NetworkNode, release: Release) {
      getMachine(node.name).install(release);
      t.equal(await node.stopWorker('SIGTERM'), 0, `${node.name} stops cleanly`);
      await startWorker(node);
    },
  };
}
