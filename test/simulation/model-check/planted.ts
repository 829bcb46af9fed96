import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import type { Raft } from '../../../raft/index.ts';
import { CheckedRaft } from './core.ts';
import { correctShell, type Shell } from './server.ts';

/** A text replacement in the compiled core. */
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
    const module = (await import(pathToFileURL(join(folder, 'raft.js')).href)) as {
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
      file: 'follower.js',
      find: 'else if (log.termAt(prevIndex) !== prevTerm)',
      replace: 'else if (log.termAt(prevIndex) === null)',
    },
  ],
  // Paper section 5.4.2 and figure 8: an entry of an older term is committed by counting.
  'commits-old-terms': [
    {
      file: 'commit.js',
      find: 'if (reached <= state.commit || reached < leader.noopIndex)',
      replace: 'if (reached <= state.commit)',
    },
  ],
  // Paper section 5.3: a leader truncates its own entries.
  'leader-cuts': [
    {
      file: 'leader.js',
      find: "} from './write-queue.js';",
      replace: "} from './write-queue.js';\nimport { writeTruncation } from './write-queue.js';",
    },
    {
      file: 'leader.js',
      find: 'const first = plus(log.last, 1);',
      replace:
        'if (log.last > state.commit) { const cut = log.last; log.truncate(cut); writeTruncation(state.writes, cut); } const first = plus(log.last, 1);',
    },
  ],
  // Paper section 5.2: a second vote in the same term.
  'votes-twice': [
    {
      file: 'vote.js',
      find: 'const free = state.vote === NO_SERVER || state.vote === message.from;',
      replace: 'const free = true;',
    },
    {
      file: 'roles.js',
      find: "invariant(state.vote === NO_SERVER || state.vote === candidate, 'one vote in a term: voted, asked', state.vote, candidate);",
      replace: '',
    },
  ],
  // Paper section 5.4.1: a vote for a candidate whose log is older.
  'votes-for-older-logs': [
    {
      file: 'vote.js',
      find: 'if (!free || !isUpToDate(state, message.lastIndex, message.lastTerm))',
      replace: 'if (!free)',
    },
  ],
  // Trap A23: a peer is sent a commit index that it may not have reached.
  'tells-beyond-match': [
    {
      file: 'heartbeat.js',
      find: 'const commit = minIndex(state.commit, peer.match);',
      replace: 'const commit = state.commit;',
    },
    // With the term of that entry the follower would notice.
    {
      file: 'heartbeat.js',
      find: 'commitTerm,',
      replace: 'commitTerm: 0,',
    },
  ],
  // Trap A44: a read before the first commit of the leader's term.
  'reads-too-soon': [
    {
      file: 'reads.js',
      find: 'if (state.commit < leader.noopIndex)\n        return;',
      replace: '',
    },
  ],
  // Thesis 6.4: a read without a round of heartbeats.
  'reads-without-round': [{ file: 'reads.js', find: 'read.round <= reached', replace: 'true' }],
  // Trap A38 once more: while joint, the new majority alone grants reads.
  'reads-one-majority': [
    {
      file: 'reads.js',
      find: 'const reached = reachedByQuorum(state.configuration,',
      replace: 'const reached = reachedByQuorum({ ...state.configuration, outgoing: null },',
    },
  ],
  // Trap A1: a vote is sent before it is durable.
  'votes-early': [
    {
      file: 'write-queue.js',
      find: 'if (hardStateDurable(state.writes))\n        state.outbox.push(message);',
      replace: 'if (true)\n        state.outbox.push(message);',
    },
  ],
  // Trap A38: while joint, the new majority alone decides.
  'one-majority': [
    {
      file: 'membership.js',
      find: 'if (configuration.outgoing === null)\n        return incoming;',
      replace: 'return incoming;',
    },
    {
      file: 'membership.js',
      find: 'majorityAmong(configuration.voters, yes) &&',
      replace: 'majorityAmong(configuration.voters, yes) || false &&',
    },
  ],
  // Trap A35: a configuration is in effect when it is committed, not when it is appended.
  'late-configuration': [
    {
      file: 'membership-history.js',
      find: 'state.configurations.push({ index, configuration });\n    applyNewest(state);',
      replace: 'state.configurations.push({ index, configuration });',
    },
    {
      file: 'commit.js',
      find: 'state.commit = index;',
      replace:
        'state.commit = index; for (const one of state.configurations) if (one.index <= index) state.configuration = one.configuration;',
    },
  ],
  // Trap A36: a configuration that was truncated from the log stays in effect.
  'kept-configuration': [
    {
      file: 'membership-history.js',
      find: 'configurations.pop();\n    applyNewest(state);',
      replace: 'configurations.pop();',
    },
  ],
  // Trap A58: a server receives the configuration that removes it before that is committed.
  'told-too-soon': [
    {
      file: 'leader.js',
      find: 'isVoter(state.configuration, peer.server) ? state.log.last : state.commit',
      replace: 'state.log.last',
    },
  ],
  // Paper section 6: the next change begins before the one before is committed.
  'two-changes': [
    {
      file: 'membership-change.js',
      find: 'configuration.outgoing !== null || index > commit',
      replace: 'configuration.outgoing !== null',
    },
  ],
  // Trap A34: a new leader accepts a change before it knows the commit index.
  'early-change': [
    { file: 'membership-change.js', find: 'if (commit < role.noopIndex)', replace: 'if (false)' },
  ],
  // No joint configuration at all: straight to the new one.
  'no-joint': [
    { file: 'membership.js', find: 'outgoing: waiting.voters', replace: 'outgoing: null' },
  ],
  // raft/repair.ts: a server that has lost acknowledged entries still votes.
  'damaged-votes': [
    {
      file: 'vote.js',
      find: "if (state.role.name === 'leader' || state.repair !== null)",
      replace: "if (state.role.name === 'leader')",
    },
    {
      file: 'vote.js',
      find: 'const granted = state.repair === null &&',
      replace: 'const granted = ',
    },
  ],
};
