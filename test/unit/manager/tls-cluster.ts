import { mkdtempSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import type { Test } from '../../exact-tap.js';
import { tmpdir } from 'node:os';
import { QuorateClient } from '../../../src/client/index.js';
import { createInitialToken } from '../../../src/manager/bootstrap/initial-access.js';
import { createJoinIntent } from '../../../src/manager/bootstrap/join-intent.js';
import { createInitialCa } from '../../../src/manager/bootstrap/keyring.js';
import { createInitIntent, prepareDirectory } from '../../../src/manager/bootstrap/prepare.js';
import type { RunningManager } from '../../../src/manager/manager.js';
import { openManager } from '../../../src/manager/open.js';
import { createHttpTransport } from '../../../src/client/http-call.js';
import { silentLogger } from '../../../src/logger.js';
import type { Transport } from '../../../src/protocol/transport.js';
import { systemRandom as random } from '../../../src/random.js';
import { systemClock } from '../../../src/clock.js';
import { freePort, until } from './process-helpers.js';
import type { ManagerOptions } from '../../../src/manager/options.js';

/**
 * Starts a leader, a follower and a witness with TLS in this process. They stop when the test ends.
 */
export async function startTlsCluster(
  t: Pick<Test, 'teardown'>,
  options: ManagerOptions = {},
  clock = systemClock,
) {
  const root = mkdtempSync(join(tmpdir(), 'quorate-members-'));
  const closers: (() => unknown)[] = [() => rmSync(root, { recursive: true, force: true })];
  t.teardown(async () => {
    for (const close of closers.reverse()) await close();
  });
  function closing<Thing extends { close(): unknown }>(thing: Thing): Thing {
    closers.push(() => thing.close());
    return thing;
  }

  /** Each manager keeps its ports over a restart. */
  const ports = new Map<string, readonly [api: number, peer: number]>();
  async function startManager(name: string, token?: string): Promise<RunningManager> {
    const [apiPort, peerPort] = ports.get(name) ?? [await freePort(), await freePort()];
    ports.set(name, [apiPort, peerPort]);
    const flags = {
      dataDir: join(root, name),
      name,
      tls: true,
      ...options,
      listen: `127.0.0.1:${apiPort}`,
      listenPeer: `127.0.0.1:${peerPort}`,
    };
    const manager = (await openManager(flags, {
      logger: () => silentLogger,
      stop: new Promise(() => {}),
      token: () => token,
      clock,
    })) as RunningManager;
    closers.push(() => manager.stop());
    return manager;
  }

  const intent = createInitIntent(random);
  const clusterId = intent.newClusterId as string;
  await prepareDirectory(join(root, 'm1'), intent);
  const ca = createInitialCa(random, join(root, 'm1'), clusterId, Date.now());
  const adminToken = createInitialToken(
    random,
    join(root, 'm1'),
    { clusterId, caFingerprint: ca },
    Date.now(),
  );
  const m1 = await startManager('m1');
  const admin = closing(new QuorateClient({ managers: [m1.apiAddress], token: adminToken }));
  const managerToken = (await admin.createToken({ name: 'managers', role: 'manager' })).token;
  const withToken = (token: string): Transport => closing(createHttpTransport({ token }));

  async function joinManager(name: string, isWitness = false): Promise<RunningManager> {
    await prepareDirectory(
      join(root, name),
      await createJoinIntent(withToken(managerToken), m1.apiAddress, isWitness, random),
    );
    return startManager(name, managerToken);
  }
  const managers = [m1, await joinManager('m2'), await joinManager('m3', true)];
  await until(() => m1.replica.status().configuration.voters.length === 3, 'three voters');

  return {
    root,
    closing,
    clusterId,
    adminToken,
    admin,
    managerToken,
    withToken,
    joinManager,
    startManager,
    m1,
    managers,
  };
}
