/**
 * Calls the cluster's API through the machines, so that SSH access is all that a user needs.
 *
 * Each manager keeps a console key in its data directory: an admin token that only this manager
 * accepts, until it restarts. A run reads those keys, finds the leader, and calls the leader with
 * its own key. So reading the state of the cluster creates no token and changes nothing.
 */
import { once } from 'node:events';
import { type AddressInfo, createServer, type Server } from 'node:net';
import { createHttpTransport, streamBackup } from '../client/transport/http-call.ts';
import { fromProblem, type Problem, QuorateError } from '../protocol/errors.ts';
import type { RequestInput, ResponseOf } from '../protocol/http.ts';
import {
  CALL_ID_LENGTH,
  takesStamp,
  UNKNOWN_TERM,
  type WriteStamp,
} from '../protocol/late-write-headers.ts';
import type { RouteName } from '../protocol/routes.ts';
import type { ClusterView } from '../protocol/schemas/cluster.ts';
import { parseToken } from '../protocol/token.ts';
import type { RequestResult } from '../protocol/transport.ts';
import { sleep, systemClock } from '../shared/clock.ts';
import { randomString, systemRandom } from '../shared/random.ts';
import { readContexts } from '../terminal/contexts.ts';
import { API_PORT, runsManager, STARTED } from './layout.ts';
import type { Host } from './machines/host.ts';
import type { RunningTask } from './plan/describe.ts';
import type { ClusterFacts, Members, NodeFacts } from './plan/facts.ts';

const REQUEST_MS = 10_000;
/** A call is repeated for this long while the cluster has no leader. */
const ELECTION_MS = 30_000;
const RETRY_MS = 300;
const NO_RETRIES = 0;
/** 401 means that the leader has changed or restarted, so that another key is needed. */
const RETRIED_STATUSES = [401, 429, 503, 504];
const PAGE_SIZE = 1000;

type Input<Name extends RouteName> = Partial<RequestInput<Name>>;

/** A manager, and a token that it accepts. */
interface Access {
  readonly url: string;
  readonly token: string;
}

interface ManagerAnswer {
  readonly view: ClusterView;
  readonly consoleAccess: Access;
  /** Only an agent has such an access. It has the agent's token, which every manager accepts. */
  readonly agentAccesses: readonly Access[];
}

const isRetried = ({ code, status }: Problem): boolean =>
  code === 'wrongTerm' || RETRIED_STATUSES.includes(status);

const isAccess = (found: Access | ClusterFacts): found is Access => 'url' in found;

/** The accesses that may reach the leader. `newest` is the answer with the highest term. */
function listCandidates(answers: readonly ManagerAnswer[], newest: ManagerAnswer): Access[] {
  const leader = answers.find(
    ({ view }) => view.role === 'leader' && view.term === newest.view.term,
  );
  if (leader !== undefined) return [leader.consoleAccess, ...leader.agentAccesses];
  if (newest.view.leader === null) return [];

  // The leader's machine is out of reach, so a follower must forward the calls. The leader rejects
  // a follower's console key, so this needs an agent's token or one of the user's saved logins.
  const agentAccesses = answers.flatMap((answer) => answer.agentAccesses);
  const follower = newest.consoleAccess;
  const cluster = parseToken(follower.token)?.cluster;
  const logins = Object.values(readContexts().contexts)
    .map(({ token }) => ({ url: follower.url, token: token ?? '' }))
    .filter(({ token }) => parseToken(token)?.cluster === cluster);
  return [...agentAccesses, ...logins];
}

/**
 * Shell code that connects descriptor 3 to the API of the manager on this machine. It takes the
 * address from the line `listen: "HOST:PORT"` (or `"[IPv6]:PORT"`) in the file `STARTED`, which has
 * the settings of the running process. Without that line, it uses the address in cluster.yaml.
 */
function formatConnection({ machine }: Host): string {
  // If the file gives the machine a new address, the manager keeps the old address until it
  // restarts.
  return `address=${machine.address}; pattern=$'\\nlisten: "[[]?([^]"]+)]?:${API_PORT}"'
if [[ -e ${STARTED} && $(<${STARTED}) =~ $pattern ]]; then address=\${BASH_REMATCH[1]}; fi
exec 3<>/dev/tcp/$address/${API_PORT}`;
}

/**
 * Opens a local port, and relays each connection through a script on the machine. `connect` is the
 * shell code that connects the script's descriptor 3 to the target. Unlike `ssh -L`, this also
 * works where sshd forbids port forwarding.
 */
export async function openRelay({ shell }: Host, connect: string): Promise<Server> {
  // Copy the bytes in both directions, and stop as soon as either direction ends.
  const script = `${connect}
cat <&3 & cat <&0 >&3 & wait -n || true; kill $(jobs -p)`;
  const server = createServer((socket) => {
    const session = shell.open(script);
    socket.on('error', () => {}).on('close', () => session.stdin.end());
    socket.pipe(session.stdin);
    session.stdout.pipe(socket);
  });

  await once(server.listen(0, '127.0.0.1').unref(), 'listening');
  return server;
}

export class ClusterApi {
  readonly #managerHosts: readonly Host[];
  /** The names of all machines that were reached, including the workers. */
  readonly #machineNames: ReadonlySet<string>;
  readonly #relays = new Map<Host, Promise<Server>>();
  readonly #transports = new Map<string, ReturnType<typeof createHttpTransport>>();
  /**
   * The access that last reached the leader. Null makes the next call look for the leader again.
   */
  #access: Access | null = null;
  /** The term that writes name, so that a request which was given up cannot take effect later. */
  #term = UNKNOWN_TERM;

  constructor(hosts: readonly Host[]) {
    this.#machineNames = new Set(hosts.map(({ machine }) => machine.name));
    this.#managerHosts = hosts.filter(({ machine }) => runsManager(machine));
  }

  /** The cluster as this machine's manager sees it, or null if that manager does not answer. */
  async askManager(host: Host): Promise<ManagerAnswer | null> {
    const [consoleKey, ...agentTokens] = await host.readTokens().catch((): string[] => []);
    if (consoleKey === undefined) return null;

    const relay = this.#relays.get(host) ?? openRelay(host, formatConnection(host));
    this.#relays.set(host, relay);
    const { port } = (await relay).address() as AddressInfo;
    const url = `https://127.0.0.1:${port}`;
    const consoleAccess = { url, token: consoleKey };
    const agentAccesses = agentTokens.map((token) => ({ url, token }));

    const result = await this.#send(consoleAccess, 'getCluster', {});
    return result.kind === 'ok' ? { view: result.response, consoleAccess, agentAccesses } : null;
  }

  /**
   * Finds a URL and a token with which calls reach the leader. If there are none, returns what the
   * managers know about the cluster.
   */
  async #findLeader(): Promise<Access | Exclude<ClusterFacts, { kind: 'led' }>> {
    if (this.#access !== null) return this.#access;

    const answers = (await Promise.all(this.#managerHosts.map((host) => this.askManager(host))))
      .filter((answer) => answer !== null)
      .sort((a, b) => b.view.term - a.view.term || b.view.commit - a.view.commit);
    const [newest] = answers;
    if (newest === undefined) return { kind: 'leaderless', voters: null };

    // Only an admin may list the tokens, so this harmless call tests both the URL and the token.
    for (const access of listCandidates(answers, newest)) {
      const result = await this.#send(access, 'listTokens', {});
      if (result.kind === 'ok') {
        this.#access = access;
        this.#term = newest.view.term;
        return access;
      }
    }

    const { managers, leader } = newest.view;
    const name = managers.find(({ serverId }) => serverId === leader)?.name;
    if (name !== undefined && !this.#managerHosts.some(({ machine }) => machine.name === name))
      return { kind: 'leaderUnreached', leader: name };
    const voters = managers.filter(({ role }) => !['learner', 'expected'].includes(role));
    return { kind: 'leaderless', voters: [...new Set(voters.map((voter) => voter.name))] };
  }

  #send<Name extends RouteName>(
    { url, token }: Access,
    name: Name,
    input: Input<Name>,
    stamp?: WriteStamp,
  ) {
    const transport = this.#transports.get(token) ?? createHttpTransport({ token });
    this.#transports.set(token, transport);
    const request = { params: {}, query: {}, body: null, ...input } as RequestInput<Name>;
    return transport.call(url, name, request, { timeoutMs: REQUEST_MS, stamp });
  }

  /** Calls the leader, and repeats the call after an election. Rejects with a QuorateError. */
  async call<Name extends RouteName>(
    name: Name,
    input: Input<Name> = {},
    patienceMs = ELECTION_MS,
  ): Promise<ResponseOf<Name>> {
    const deadlineAt = systemClock.nowMs() + patienceMs;
    const id = randomString(systemRandom, CALL_ID_LENGTH);
    let hasCorrectedTerm = false;

    for (let tryNumber = 1; ; tryNumber++) {
      const access = await this.#findLeader();
      const stamp = takesStamp(name) ? { term: this.#term, call: { id, tryNumber } } : undefined;
      const result: RequestResult<Name> | null = isAccess(access)
        ? await this.#send(access, name, input, stamp)
        : null;
      if (result?.kind === 'ok') return result.response;

      const problem = result?.kind === 'rejected' ? result.problem : null;
      if (problem !== null && !isRetried(problem)) throw fromProblem(problem);
      if (problem?.term !== undefined && !hasCorrectedTerm) {
        this.#term = problem.term;
        hasCorrectedTerm = true;
        continue;
      }

      this.#access = null;
      if (systemClock.nowMs() >= deadlineAt)
        throw new QuorateError(
          'noLeader',
          'The cluster has no leader that answers. Run the command again to continue.',
        );
      await sleep(systemClock, RETRY_MS);
    }
  }

  /** Whether the cluster accepts this token as that of an admin. */
  async isAdmin(token: string): Promise<boolean> {
    const access = await this.#findLeader();
    if (!isAccess(access)) return false;
    const result = await this.#send({ ...access, token }, 'listTokens', {});
    return result.kind === 'ok';
  }

  async readFacts(): Promise<ClusterFacts> {
    this.#access = null;
    const access = await this.#findLeader();
    if (!isAccess(access)) return access;

    const { clusterId, clusterVersion } = await this.call('getCluster');
    const { managers } = await this.call('listManagers');
    const { volumes } = await this.call('listVolumes');
    const { services } = await this.call('listServices');

    // A worker that runs as the instance `shop.mails:7` serves the node `shop.mails-7`. Such a node
    // belongs to its service, so the user must not be told that the file omits it.
    const isInstance = ({ id }: NodeFacts): boolean => {
      const serviceId = /^(.+)-\d+$/.exec(id)?.[1];
      return services.some((service) => service.id === serviceId) && !this.#machineNames.has(id);
    };
    const nodes = (await this.#listNodes()).filter((node) => !isInstance(node));

    return { kind: 'led', id: clusterId, version: clusterVersion, managers, nodes, volumes };
  }

  async #listNodes(): Promise<NodeFacts[]> {
    const nodes: NodeFacts[] = [];
    let query: { cursor?: string } = {};
    for (;;) {
      const page: ResponseOf<'listNodes'> = await this.call('listNodes', { query });
      nodes.push(...page.nodes);
      if (page.cursor == null) return nodes;
      query = { cursor: page.cursor };
    }
  }

  /** All managers and the node of this name, or null if no leader answers right now. */
  async readMembers(name: string): Promise<Members | null> {
    try {
      const { managers } = await this.call('listManagers', {}, NO_RETRIES);
      const node = await this.call('getNode', { params: { id: name } }, NO_RETRIES).catch(
        ignore('nodeNotFound'),
      );
      return { managers, nodes: node === null ? [] : [node] };
    } catch (error) {
      return ignore('noLeader')(error);
    }
  }

  /** At most a page of the jobs, and a page of the instances, that run on this node. */
  async listRunning(nodeId: string): Promise<RunningTask[]> {
    const tasks: RunningTask[] = [];
    for (const kind of ['job', 'instance'] as const) {
      const query = { nodeId, kind, state: 'running', limit: PAGE_SIZE } as const;
      tasks.push(...((await this.call('listTasks', { query })).tasks as RunningTask[]));
    }
    return tasks;
  }

  async downloadBackup(): Promise<AsyncIterable<Uint8Array>> {
    // This call waits for a leader, and thereby sets `#access`.
    await this.call('listManagers');
    const { url, token } = this.#access as Access;
    const response = await streamBackup(url, ELECTION_MS, { token });
    if (response.kind === 'ok') return response.bytes;
    throw response.kind === 'rejected'
      ? fromProblem(response.problem)
      : new QuorateError('noLeader', `The backup could not be downloaded: ${response.reason}`);
  }

  async close(): Promise<void> {
    await Promise.all([...this.#transports.values()].map((transport) => transport.close()));
    for (const relay of this.#relays.values()) (await relay).close();
  }
}

/** A handler for a rejection, which turns the error with this code into null. */
export const ignore =
  (code: QuorateError['code']) =>
  (error: unknown): null => {
    if (error instanceof QuorateError && error.code === code) return null;
    throw error;
  };
