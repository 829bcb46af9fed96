/** A RabbitMQ cluster of three nodes on loopback, with an Erlang port mapper (epmd) of its own. */
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { mkdirSync, writeFileSync } from 'node:fs';
import { connect } from 'node:net';
import { join } from 'node:path';
import {
  end,
  freePorts,
  remove,
  type Started,
  start,
  temporary,
  waitFor,
} from '../../test/support/processes.ts';
import { installed } from './etcd.ts';
import { readProgramVersion } from './versions.ts';

export interface RabbitMq {
  /** The AMQP port of each node. */
  readonly ports: readonly number[];
  readonly pids: readonly number[];
  readonly version: string | undefined;
  readonly stop: () => Promise<void>;
}

interface NodePorts {
  readonly amqp: number;
  readonly distribution: number;
  readonly epmd: number;
}

const NODE_NAMES = ['first@localhost', 'second@localhost', 'third@localhost'];
const START_TIMEOUT_MS = 180_000;

const ERLANG_FLAGS = [
  '-noinput',
  // An epmd that Erlang starts by itself is a daemon, which would outlive the benchmark.
  '-start_epmd false',
  '-kernel inet_dist_use_interface {127,0,0,1}',
  // Idle schedulers would otherwise spin, and take the cores from the other nodes and the callers.
  '+sbwt none +sbwtdcpu none +sbwtdio none',
];

/** Returns null if rabbitmq-server is not installed. */
export async function startRabbitMq(): Promise<RabbitMq | null> {
  if (!installed('rabbitmq-server') || !installed('epmd')) return null;
  const home = temporary('rabbitmq');
  writeFileSync(join(home, '.erlang.cookie'), randomUUID(), { mode: 0o400 });

  const [epmd, ...free] = (await freePorts(1 + 2 * NODE_NAMES.length)) as [number, ...number[]];
  const portMapper = start('epmd', ['-address', '127.0.0.1', '-port', String(epmd)]);
  await waitForListener('epmd', epmd, portMapper);

  // Unless it finds our epmd, `rabbitmqctl` starts one that outlives the benchmark.
  const version = readProgramVersion('rabbitmqctl', 'version', {
    ...process.env,
    ...getErlangEnv(home, epmd),
  });

  const nodes = NODE_NAMES.map((name) => {
    const [amqp, distribution] = free.splice(0, 2) as [number, number];
    return { name, amqp, started: startNode(name, home, { amqp, distribution, epmd }) };
  });
  for (const { name, amqp, started } of nodes) await waitForListener(name, amqp, started);

  return {
    ports: nodes.map(({ amqp }) => amqp),
    pids: nodes.map(({ started }) => started.child.pid as number),
    version,
    async stop() {
      // The nodes end first, because a node that misses its epmd starts another one.
      await Promise.all(nodes.map(({ started }) => end(started, 'SIGKILL')));
      await end(portMapper);
      remove(home);
    },
  };
}

const getErlangEnv = (home: string, epmdPort: number): Record<string, string> => ({
  HOME: home,
  ERL_EPMD_ADDRESS: '127.0.0.1',
  ERL_EPMD_PORT: String(epmdPort),
});

function startNode(name: string, home: string, ports: NodePorts): Started {
  const directory = join(home, name);
  const configFile = join(directory, 'rabbitmq.conf');
  const settings = [
    `listeners.tcp.default = 127.0.0.1:${ports.amqp}`,
    'distribution.listener.interface = 127.0.0.1',
    'cluster_formation.peer_discovery_backend = classic_config',
    ...NODE_NAMES.map((each, at) => `cluster_formation.classic_config.nodes.${at + 1} = ${each}`),
  ];
  mkdirSync(directory);
  writeFileSync(configFile, `${settings.join('\n')}\n`);

  const env = {
    ...getErlangEnv(home, ports.epmd),
    RABBITMQ_NODENAME: name,
    RABBITMQ_DIST_PORT: String(ports.distribution),
    RABBITMQ_CONFIG_FILE: configFile,
    RABBITMQ_MNESIA_BASE: directory,
    RABBITMQ_LOG_BASE: directory,
    // This file does not exist, so no plugin opens a port or collects statistics.
    RABBITMQ_ENABLED_PLUGINS_FILE: join(directory, 'enabled_plugins'),
    RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS: ERLANG_FLAGS.join(' '),
    // Without this, the start script runs the server as a child, which our SIGKILL would miss.
    RABBITMQ_ALLOW_INPUT: 'true',
  };
  return start('rabbitmq-server', [], { env });
}

async function waitForListener(name: string, port: number, { said }: Started): Promise<void> {
  const tryToConnect = async (): Promise<true> => {
    const socket = connect(port, '127.0.0.1');
    await once(socket, 'connect');
    socket.destroy();
    return true;
  };
  await waitFor(`the start of ${name}`, tryToConnect, START_TIMEOUT_MS, said);
}
