/**
 * Measures 5,000 simulated worker connections: a manager's CPU time per heartbeat, its memory per
 * connection, and the time until all workers have registered again after the leader dies.
 * `node dist/bench/connections.js [--workers 5000] [--rounds 3]`
 */
import { parseArgs } from 'node:util';
import { cpuMs } from './support/cpu-time.js';
import type { LoadCommand } from './support/connection-load.js';
import type { ServerStats, ServerCommand, Transport } from './support/connection-server.js';
import { Remote, waitFor } from './support/processes.js';
import { printTable, progress, series, spread } from './support/report.js';

const { values } = parseArgs({
  options: {
    workers: { type: 'string', default: '5000' },
    rounds: { type: 'string', default: '3' },
  },
});
const workers = Number(values.workers);
const rounds = Number(values.rounds);
const HEARTBEATS = 4;
const HEARTBEAT_SECONDS = 6;
/** Workers that a new leader has invited and that have not registered yet. */
const INVITED = 100;

interface Sample {
  readonly beatMicros: number;
  readonly connectionBytes: number;
  readonly backSeconds: number;
  readonly blockedMs: number;
}

async function measure(transport: Transport): Promise<Sample> {
  const server = new Remote<ServerCommand, ServerStats>(process.execPath, [
    `${import.meta.dirname}/support/connection-server.js`,
  ]);
  const load = new Remote<LoadCommand, number>(process.execPath, [
    `${import.meta.dirname}/support/connection-load.js`,
  ]);
  try {
    const empty = await server.ask({ type: 'listen', transport });
    await load.ask({ type: 'connect', transport, port: empty.port, workers });
    const full = await server.ask({ type: 'look' });
    const pid = server.started.child.pid as number;
    const idle = { cpu: cpuMs(pid), beats: full.beats };
    await load.ask({ type: 'heartbeat', times: HEARTBEATS, seconds: HEARTBEAT_SECONDS });
    const { beats: heartbeats } = await waitFor(
      'all heartbeats received',
      async () => {
        const look = await server.ask({ type: 'look' });
        return look.beats - idle.beats >= HEARTBEATS * workers ? look : null;
      },
      60_000,
    );
    const heartbeatMicros = ((cpuMs(pid) - idle.cpu) * 1000) / (heartbeats - idle.beats);

    // The leader changes. Over HTTP all workers must connect to the new one, but a socket to it
    // is already open.
    let backSeconds: number;
    let next = server;
    if (transport === 'http') {
      next = new Remote<ServerCommand, ServerStats>(process.execPath, [
        `${import.meta.dirname}/support/connection-server.js`,
      ]);
      const { port } = await next.ask({ type: 'listen', transport });
      backSeconds = (await load.ask({ type: 'move', port })) / 1000;
    } else {
      const startedMs = performance.now();
      await server.ask({ type: 'lead', invited: INVITED });
      await waitFor(
        'all registered',
        async () => ((await server.ask({ type: 'look' })).registered >= workers ? true : null),
        60_000,
      );
      backSeconds = (performance.now() - startedMs) / 1000;
    }
    const { blockedMs } = await next.ask({ type: 'look' });
    if (next !== server) await next.end();
    return {
      beatMicros: heartbeatMicros,
      connectionBytes: (full.rssBytes - empty.rssBytes) / workers,
      backSeconds,
      blockedMs,
    };
  } finally {
    await Promise.all([server.end(), load.end()]);
  }
}

const results: Record<Transport, Sample[]> = { http: [], websocket: [], frames: [] };
for (let round = 1; round <= rounds; round += 1)
  for (const transport of ['http', 'websocket', 'frames'] as const) {
    progress(`${transport}, round ${round} of ${rounds}`);
    results[transport].push(await measure(transport));
  }
const of = (transport: Transport, what: keyof Sample) =>
  series(results[transport].map((sample) => sample[what]));
printTable(
  `${workers} workers at one manager without a cluster behind it, median (lowest .. highest) of ${rounds}`,
  [
    'transport',
    'CPU microseconds per heartbeat',
    'KiB per worker',
    'seconds until all have registered again',
  ],
  (Object.keys(results) as Transport[]).map((transport) => [
    transport,
    spread(of(transport, 'beatMicros')),
    spread(series(results[transport].map((sample) => sample.connectionBytes / 1024))),
    spread(of(transport, 'backSeconds')),
  ]),
);
