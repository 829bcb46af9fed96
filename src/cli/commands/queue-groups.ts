/** What the subcommands of `quorate queues` do if --group narrows them to one group. */
import type { Command } from 'commander';
import type { Client } from '../../client/client.ts';
import { QUEUE_ROWS } from '../../model/options/queue.ts';
import { NO_LIMITS } from '../../model/queue.ts';
import type { GroupView, QueueView } from '../../protocol/schemas/queues.ts';
import { formatResume } from '../../protocol/text/queues.ts';
import { UsageError } from '../../terminal/exit.ts';
import { printStderr } from '../../terminal/output.ts';
import { tryRead } from '../lib/command.ts';
import { parseFlags } from '../lib/flags/from-options.ts';
import { listOwnFlags, refuseFlags } from '../lib/flags/unused-flags.ts';

export interface GroupAction {
  /** The description of --group. */
  readonly help: string;
  /** Returns what the command prints. */
  act(client: Client, queue: string, group: string, self: Command): Promise<GroupView | QueueView>;
}

export const PAUSE_GROUP: GroupAction = {
  help: 'pause only this group, such as one tenant. The other groups continue',
  async act(client, queue, group) {
    const paused = await client.queues.pauseGroup(queue, group);
    if (paused.pending + paused.running === 0)
      printStderr(
        `warning: this group has no unfinished tasks in the queue ${queue}, so the pause affects only tasks that are submitted later. If a name has a typo, undo the pause with ${formatResume(queue, group)}`,
      );
    return paused;
  },
};

export const RESUME_GROUP: GroupAction = {
  help: 'end the pause or the postponement of only this group',
  async act(client, queue, group) {
    const resumed = await client.queues.resumeGroup(queue, group);
    const { code, limitedBy } = resumed.bottleneck ?? {};
    if (code === 'paused' && limitedBy !== undefined)
      printStderr(
        `warning: this group is still paused in the shared queue ${limitedBy}. To resume it in all queues that share that limit, run ${formatResume(limitedBy, group)}`,
      );
    return resumed;
  },
};

const GROUP_FLAGS = ['--group', '--concurrency', '--rate-limit'];

export const LIMIT_GROUP: GroupAction = {
  help: 'apply --concurrency and --rate-limit to only this group, such as one tenant',
  async act(client, queue, group, self) {
    refuseFlags(
      self,
      listOwnFlags(self).filter((flag) => !GROUP_FLAGS.includes(flag)),
      'is a setting of the whole queue. With --group, give only --concurrency or --rate-limit',
    );

    const { concurrency, rateLimit } = QUEUE_ROWS;
    const changes = parseFlags({ concurrency, rateLimit }, self.opts(), true);
    if (Object.keys(changes).length === 0)
      throw new UsageError('no limit to change: give one, such as --concurrency 1');

    const updated = await client.queues.updateGroup(queue, group, changes);
    const { limitedBy, detail } =
      (await tryRead(client.queues.getGroup(queue, group)))?.bottleneck ?? {};
    if (limitedBy !== undefined)
      printStderr(`warning: queue ${limitedBy} still holds this group back (${detail})`);
    return updated;
  },
};

export const RESET_GROUP: GroupAction = {
  help: "remove only this group's own limits. A paused group stays paused",
  act: (client, queue, group) => client.queues.updateGroup(queue, group, NO_LIMITS),
};
