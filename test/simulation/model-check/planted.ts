import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import type { Raft } from '../../../raft/index.ts';
import { CheckedRaft } from './core.ts';
import { correctShell, type Shell } from './server.ts';

/** A text replacement in a source file of the core. */
export interface Edit {
  readonly file: string;
  readonly find: string;
  readonly replace: string;
}

/**
 * Plants a bug in a copy of the core by replacing text. Throws unless each text occurs exactly
 * once.
 */
export async function plant(name: string, edits: readonly Edit[]): Promise<Shell> {
  const folder = mkdtempSync(join(tmpdir(), 'quorate-model-'));
  try {
    cpSync(join(import.meta.dirname, '../../../raft'), folder, { recursive: true });
    writeFileSync(join(folder, 'package.json'), '{"type":"module"}');
    for (const { file, find, replace } of edits) {
      const path = join(folder, file);
      const parts = readFileSync(path, 'utf8').split(find);
      if (parts.length !== 2)
        throw new Error(
          `${name}: ${file} contains ${JSON.stringify(find)} ${parts.length - 1} times instead of once; update the planted bug to match the core`,
        );
      writeFileSync(path, parts.join(replace));
    }
    const module = (await import(pathToFileURL(join(folder, 'raft.ts')).href)) as {
      Raft: typeof Raft;
    };
    return {
      ...correctShell,
      name,
      make: (init, options) => new CheckedRaft(new module.Raft(init, options)),
    };
  } finally {
    rmSync(folder, { recursive: true });
  }
}

export const INSIDE: Readonly<Record<string, readonly Edit[]>> = {
  // Paper figure 2, AppendEntries, rule 2: the preceding entry is not checked.
  'no-consistency-check': [
    {
      file: 'follower.ts',
      find: 'else if (log.termAt(prevIndex) !== prevTerm)',
      replace: 'else if (log.termAt(prevIndex) === null)',
    },
  ],
  // Paper section 5.4.2 and figure 8: an entry of an older term is committed by counting.
  'commits-old-terms': [
    {
      file: 'commit.ts',
      find: 'if (reached <= state.commit || reached < leader.noopIndex)',
      replace: 'if (reached <= state.commit)',
    },
  ],
  // Paper section 5.3: a leader truncates its own entries.
  'leader-cuts': [
    {
      file: 'leader.ts',
      find: "} from './write-queue.ts';",
      replace: "} from './write-queue.ts';\nimport { writeTruncation } from './write-queue.ts';",
    },
    {
      file: 'leader.ts',
      find: 'const first = plus(log.last, 1);',
      replace:
        'if (log.last > state.commit) { const cut = log.last; log.truncate(cut); writeTruncation(state.writes, cut); } const first = plus(log.last, 1);',
    },
  ],
  // Paper section 5.2: a second vote in the same term.
  'votes-twice': [
    {
      file: 'vote.ts',
      find: 'const free = state.vote === NO_SERVER || state.vote === message.from;',
      replace: 'const free = true;',
    },
    {
      file: 'roles.ts',
      find: 'state.vote === NO_SERVER || state.vote === candidate,',
      replace: 'true,',
    },
  ],
  // Paper section 5.4.1: a vote for a candidate whose log is older.
  'votes-for-older-logs': [
    {
      file: 'vote.ts',
      find: 'if (!free || !isUpToDate(state, message.lastIndex, message.lastTerm))',
      replace: 'if (!free)',
    },
  ],
  // Trap A23: a peer is sent a commit index that it may not have reached.
  'tells-beyond-match': [
    {
      file: 'heartbeat.ts',
      find: 'const commit = minIndex(state.commit, peer.match);',
      replace: 'const commit = state.commit;',
    },
    // With the term of that entry the follower would notice.
    {
      file: 'heartbeat.ts',
      find: 'commitTerm,',
      replace: 'commitTerm: 0,',
    },
  ],
  // Trap A44: a read before the first commit of the leader's term.
  'reads-too-soon': [
    {
      file: 'reads.ts',
      find: 'if (state.commit < leader.noopIndex) return;',
      replace: '',
    },
  ],
  // Thesis 6.4: a read without a round of heartbeats.
  'reads-without-round': [{ file: 'reads.ts', find: 'read.round <= reached', replace: 'true' }],
  // Trap A38 once more: while joint, the new majority alone grants reads.
  'reads-one-majority': [
    {
      file: 'reads.ts',
      find: 'const reached = reachedByQuorum(state.configuration,',
      replace: 'const reached = reachedByQuorum({ ...state.configuration, outgoing: null },',
    },
  ],
  // Trap A1: a vote is sent before it is durable.
  'votes-early': [
    {
      file: 'write-queue.ts',
      find: 'if (hardStateDurable(state.writes)) state.outbox.push(message);',
      replace: 'if (true) state.outbox.push(message);',
    },
  ],
  // Trap A38: while joint, the new majority alone decides.
  'one-majority': [
    {
      file: 'membership.ts',
      find: 'if (configuration.outgoing === null) return incoming;',
      replace: 'return incoming;',
    },
    {
      file: 'membership.ts',
      find: 'majorityAmong(configuration.voters, yes) &&',
      replace: 'majorityAmong(configuration.voters, yes) || false &&',
    },
  ],
  // Trap A35: a configuration is in effect when it is committed, not when it is appended.
  'late-configuration': [
    {
      file: 'membership-history.ts',
      find: 'state.configurations.push({ index, configuration });\n  applyNewest(state);',
      replace: 'state.configurations.push({ index, configuration });',
    },
    {
      file: 'commit.ts',
      find: 'state.commit = index;',
      replace:
        'state.commit = index; for (const one of state.configurations) if (one.index <= index) state.configuration = one.configuration;',
    },
  ],
  // Trap A36: a configuration that was truncated from the log stays in effect.
  'kept-configuration': [
    {
      file: 'membership-history.ts',
      find: 'configurations.pop();\n  applyNewest(state);',
      replace: 'configurations.pop();',
    },
  ],
  // Trap A58: a server receives the configuration that removes it before that is committed.
  'told-too-soon': [
    {
      file: 'leader.ts',
      find: 'isVoter(state.configuration, peer.server) ? state.log.last : state.commit',
      replace: 'state.log.last',
    },
  ],
  // Paper section 6: the next change begins before the one before is committed.
  'two-changes': [
    {
      file: 'membership-change.ts',
      find: 'configuration.outgoing !== null || index > commit',
      replace: 'configuration.outgoing !== null',
    },
  ],
  // Trap A34: a new leader accepts a change before it knows the commit index.
  'early-change': [
    { file: 'membership-change.ts', find: 'if (commit < role.noopIndex)', replace: 'if (false)' },
  ],
  // No joint configuration at all: straight to the new one.
  'no-joint': [
    { file: 'membership.ts', find: 'outgoing: waiting.voters', replace: 'outgoing: null' },
  ],
  // raft/repair.ts: a server that has lost acknowledged entries still votes.
  'damaged-votes': [
    {
      file: 'vote.ts',
      find: "if (state.role.name === 'leader' || state.repair !== null)",
      replace: "if (state.role.name === 'leader')",
    },
    {
      file: 'vote.ts',
      find: 'const granted =\n    state.repair === null &&',
      replace: 'const granted =',
    },
  ],
};
