/** Where a manager listens if it is given a name that leads to a loopback address. */
import dns from 'node:dns/promises';
import { syncBuiltinESMExports } from 'node:module';
import { hostname } from 'node:os';
import { widenListenAddresses } from '../../../src/manager/listen-addresses.ts';
import { type ManagerOptions, parseManagerOptions } from '../../../src/manager/options.ts';
import { listenError } from '../../../src/manager/shared/listen-error.ts';
import t from '../../support/exact-tap.ts';
import { memoryLogger } from '../../support/manager/process-helpers.ts';

const WILDCARD = /^(::|0\.0\.0\.0)$/;

/** Returns where the API listens, if every name leads to `address`. */
async function findApiEndpoint(host: string, address: string, flags: ManagerOptions) {
  Object.assign(dns, { lookup: async () => ({ address, family: 4 }) });
  syncBuiltinESMExports();

  const options = { name: 'm1', dataDir: './data', listen: `${host}:7101`, ...flags };
  const { settings } = parseManagerOptions(options);
  return (await widenListenAddresses(settings, memoryLogger())).listen.api;
}

const findApiHost = async (host: string, address: string, flags: ManagerOptions): Promise<string> =>
  (await findApiEndpoint(host, address, flags)).host;

t.test(
  "with TLS, a manager listens on all addresses instead of its machine's own name",
  async (t) => {
    const tls = { tls: true };
    t.match(await findApiHost('m1.test', '127.0.1.1', tls), WILDCARD);
    t.match(await findApiHost(`${hostname()}.test`, '127.0.0.1', tls), WILDCARD);

    t.equal(await findApiHost('m1.test', '10.0.0.1', tls), 'm1.test');
    t.equal(await findApiHost('m1.test', '127.0.0.1', tls), 'm1.test', 'an alias of localhost');
    t.equal(await findApiHost('127.0.1.1', '127.0.1.1', tls), '127.0.1.1');
  },
);

t.test('without TLS, a manager never listens on more addresses than it was given', async (t) => {
  t.equal(await findApiHost('m1.test', '127.0.1.1', { insecure: true }), 'm1.test');
});

t.test('managers that try to share a port on 127.0.1.x are told why they cannot', async (t) => {
  const explain = async (host: string, resolved: string): Promise<string> => {
    const endpoint = await findApiEndpoint(host, resolved, { tls: true, advertise: 'm.test:7101' });
    const address = endpoint.host === host ? resolved : endpoint.host;
    return String(listenError({ code: 'EADDRINUSE', address }, 'the API', endpoint, '--listen'));
  };

  for (const text of [
    await explain('m1.test', '127.0.1.1'),
    await explain('m2.test', '127.0.1.2'),
  ]) {
    t.match(text, /listens on all addresses.*a port of its own/);
    t.notMatch(text, /another process/);
  }
  t.match(await explain('0.0.0.0', '0.0.0.0'), /in use by another process/);
});
