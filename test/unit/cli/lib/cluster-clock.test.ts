/** Relative times count from the cluster's clock, even if the clock of this machine is wrong. */
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';
import { updateClusterClock } from '../../../../src/cli/lib/cluster-clock.ts';
import { program } from '../../../../src/cli/program.ts';
import { systemClock } from '../../../../src/shared/clock.ts';
import t from '../../../support/exact-tap.ts';

const MINUTE_MS = 60_000;
const HOUR_MS = 60 * MINUTE_MS;
const CLUSTER_NOW = Date.UTC(2026, 2, 1);
const LOCAL_NOW = CLUSTER_NOW + 5 * HOUR_MS;

/** What a command can learn about the time from the response's header and from its body. */
const SOURCES = [
  { name: 'without a proxy', dateMs: CLUSTER_NOW, body: { serverTime: CLUSTER_NOW } },
  {
    name: 'behind a proxy with a wrong clock',
    dateMs: LOCAL_NOW,
    body: { serverTime: CLUSTER_NOW },
  },
] as const;
let source: (typeof SOURCES)[number] = SOURCES[0];

/** This manager describes its cluster. It refuses every other request, and quotes that request. */
const server = createServer(async (request, response) => {
  const { url = '' } = request;
  const respond = (status: number, body: object): void => {
    const date = new Date(source.dateMs).toUTCString();
    response.writeHead(status, { date, 'content-type': 'application/json' });
    response.end(JSON.stringify(body));
  };

  if (url.startsWith('/v1/leader')) respond(200, { leader: { serverId: 'm1', address }, term: 1 });
  else if (url.startsWith('/v1/cluster')) respond(200, { role: 'leader', ...source.body });
  else respond(400, { code: 'invalidRequest', detail: `${url} ${await text(request)}` });
});
await once(server.listen(0, '127.0.0.1'), 'listening');
const address: string = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
t.teardown(() => void server.close());

// `tokens create` keeps a file in the directory of the user's configuration.
Object.assign(process.env, { XDG_CONFIG_HOME: t.testdir() });

const CASES = [
  ['tasks --since 1h', -HOUR_MS],
  ['failures --since 1h', -HOUR_MS],
  ['retry --state failed --since 1h', -HOUR_MS],
  ['cancel --state pending --until 1h', -HOUR_MS],
  ['delete --state failed --until 1h', -HOUR_MS],
  ['audit --since 1h', -HOUR_MS],
  ['events', -10 * MINUTE_MS],
  ['tokens create ci --role read --ttl 1h', HOUR_MS],
] as const;

for (const [line, offsetMs] of CASES) {
  t.test(`quorate ${line} counts from the cluster's clock`, async (t) => {
    t.capture(systemClock, 'wallMs', () => LOCAL_NOW);

    for (source of SOURCES) {
      // Like a new process, the command begins without knowing that the clocks differ.
      updateClusterClock(new Date(LOCAL_NOW).toUTCString());

      const argv = [...line.split(' '), '--managers', address];
      const running = (await program(argv)).parseAsync(argv, { from: 'user' });
      await t.rejects(
        running,
        { message: new RegExp(`\\b${CLUSTER_NOW + offsetMs}\\b`) },
        source.name,
      );
    }
  });
}
