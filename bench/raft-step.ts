/**
 * The cost of the Raft core alone, without disk or network: CPU microseconds per operation, as the
 * median of several runs. node dist/bench/raft-step.js [runs, 9]
 */
import {
  type Configuration,
  DEFAULT_OPTIONS,
  type Effects,
  type HardState,
  type LogIndex,
  type Message,
  createEffects,
  Raft,
  type ServerId,
  type Term,
  type WriteSeq,
} from '../raft/index.js';
import { printTable, progress, type Series, series, spread } from './support/report.js';

const runs = Number(process.argv[2] ?? 9);
if (!Number.isInteger(runs) || runs < 1)
  throw new Error(`runs must be a whole number of 1 or more, got ${process.argv[2]}`);
const COMMAND = new Uint8Array(100);
const effects: Effects = createEffects();

function start(id: number, voters: number): Raft {
  const configuration: Configuration = {
    voters: Array.from({ length: voters }, (_, at) => (at + 1) as ServerId),
    outgoing: null,
    learners: [],
    next: null,
    book: '',
  };
  return new Raft(
    {
      id: id as ServerId,
      hardState: { term: 0, vote: 0, commit: 0 } as HardState,
      snapshot: { index: 0 as LogIndex, term: 0 as Term, configuration },
      lastIndex: 0 as LogIndex,
      lastTerm: 0 as Term,
      tail: [],
      applied: 0 as LogIndex,
      seed: id,
    },
    { ...DEFAULT_OPTIONS, maxTailBytes: 1 << 20 },
  );
}

/** Drains, persists and applies immediately. Outgoing messages go to `wire`. */
function turn(raft: Raft, wire: Message[]): void {
  while (raft.drain(effects)) {
    const order = effects.writes[effects.writes.length - 1];
    const last = effects.apply[effects.apply.length - 1];
    for (const message of effects.send) wire.push(message);
    if (last !== undefined) raft.step({ type: 'applied', index: last.index });
    if (order !== undefined) raft.step({ type: 'persisted', seq: order.seq as WriteSeq });
  }
}

function deliver(servers: readonly Raft[], wire: Message[]): void {
  for (let at = 0; at < wire.length; at += 1) {
    const message = wire[at] as Message;
    const to = servers[message.to - 1] as Raft;
    to.step({ type: 'message', message });
    turn(to, wire);
  }
  wire.length = 0;
}

function cluster(count: number, entries: number, command = COMMAND): Raft[] {
  const servers = Array.from({ length: count }, (_, at) => start(at + 1, count));
  const wire: Message[] = [];
  const [leader] = servers as [Raft];
  leader.step({ type: 'campaign' });
  turn(leader, wire);
  deliver(servers, wire);
  for (let at = leader.lastIndex as number; at < entries; at += 1) {
    leader.step({ type: 'propose', commands: [command] });
    turn(leader, wire);
    deliver(servers, wire);
  }
  if (!leader.isLeader || leader.commit !== leader.lastIndex)
    throw new Error('the cluster of the bench has no leader, or does not commit');
  return servers;
}

/** CPU microseconds for each of `times` calls, once for each run; the first run only warms up. */
function measure(what: string, times: number, per: number, work: () => void): Row {
  const samples: number[] = [];
  for (let run = 0; run <= runs; run += 1) {
    const before = process.cpuUsage();
    for (let at = 0; at < times; at += 1) work();
    const { user, system } = process.cpuUsage(before);
    if (run > 0) samples.push((user + system) / times / per);
  }
  progress(what);
  return { what, us: series(samples) };
}
interface Row {
  readonly what: string;
  readonly us: Series;
}

const wire: Message[] = [];
const [alone] = cluster(1, 1) as [Raft];
const block = Array.from({ length: 64 }, () => COMMAND);
const ticking = cluster(3, 10);

const rows: Row[] = [
  measure('one server: propose, persist, commit, apply one entry', 40_000, 1, () => {
    alone.step({ type: 'propose', commands: [COMMAND] });
    turn(alone, wire);
  }),
  measure('one server: the same in batches of 64, per entry', 1_500, 64, () => {
    alone.step({ type: 'propose', commands: block });
    turn(alone, wire);
  }),
  measure('three servers: one entry, from the proposal to applied on all', 8_000, 1, () => {
    (ticking[0] as Raft).step({ type: 'propose', commands: [COMMAND] });
    turn(ticking[0] as Raft, wire);
    deliver(ticking, wire);
  }),
  measure('three servers: the same in batches of 64, per entry', 500, 64, () => {
    (ticking[0] as Raft).step({ type: 'propose', commands: block });
    turn(ticking[0] as Raft, wire);
    deliver(ticking, wire);
  }),
  measure('three servers: a tick of all, with its heartbeats and responses', 10_000, 1, () => {
    for (const raft of ticking) {
      raft.step({ type: 'tick' });
      turn(raft, wire);
    }
    deliver(ticking, wire);
  }),
];

printTable(
  `The Raft core, CPU microseconds: median (lowest .. highest) of ${runs} runs`,
  ['what', 'us'],
  rows.map(({ what, us }) => [what, spread(us)]),
);
