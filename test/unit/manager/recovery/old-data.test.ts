/** Which beginnings of a log this build can replay. Each list of commands is one entry. */
import { logIndex, term } from '../../../../raft/ids.js';
import { encodeBatch } from '../../../../src/cluster/commands/command-batch.js';
import { raiseVersion } from '../../../../src/cluster/commands/versions.js';
import { isLogTooOld } from '../../../../src/manager/replica/old-data.js';
import type { Command } from '../../../../src/model/command.js';
import { VERSIONS } from '../../../../src/model/versions.js';
import t from '../../../exact-tap.js';
import { EARLY_REQUESTS } from '../../../upgrade/early-requests.js';
import { submit } from '../../cluster/helpers.js';
import { add, array, cancel, deleteTask } from '../../cluster/refusals/story.js';

const raise = (number: number): Command => raiseVersion(number, VERSIONS);
const CONTAINER = {
  run: { type: 'container', image: 'x', tmpfs: ['/'.padEnd(20_000, 'x')] },
} as const;
const SMALL_STATE: Command = { type: 'updateSettings', settings: { maxStateBytes: 10_000 } };
const DELETION = [submit('a'), cancel('a'), deleteTask('a')];

const isTooOld = (...batches: (readonly Command[])[]): Promise<boolean> =>
  isLogTooOld(
    batches.map((commands, position) => ({
      index: logIndex(position + 1),
      term: term(1),
      kind: 'command',
      data: encodeBatch({ at: 1, commands }),
    })),
  );

t.test('the first version decides, even if the log raises it later', async (t) => {
  t.notOk(await isTooOld([raise(6)]));
  t.notOk(await isTooOld([raise(7)]));
  t.ok(await isTooOld([raise(5)], [raise(6)]));
});

t.test('ordinary requests may come before the first version', async (t) => {
  t.notOk(await isTooOld([...EARLY_REQUESTS, raise(6)]));
  t.notOk(await isTooOld(EARLY_REQUESTS, [raise(6)]));
  t.notOk(await isTooOld([add(array('a', 2, CONTAINER)), raise(6)]));
});

t.test(
  'what version 1 may have decided differently must come after the first version',
  async (t) => {
    const cases: Record<string, Command[]> = {
      'an assignment': [{ type: 'assign', pairs: [] }],
      'a deletion': DELETION,
      'a container that no longer fits': [SMALL_STATE, submit('a', CONTAINER)],
      'the expansion of an array of containers': [add(array('a', 2, CONTAINER))],
    };

    for (const [name, commands] of Object.entries(cases)) {
      t.ok(await isTooOld(commands, [raise(6)]), name);
      t.notOk(await isTooOld([raise(6), ...commands]), name);
    }
  },
);
