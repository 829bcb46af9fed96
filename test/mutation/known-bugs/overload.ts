import { type Mutant, mutant, unit } from '../mutant.ts';

export const OVERLOAD: readonly Mutant[] = [
  mutant(
    'endless-slice',
    'a burst of requests runs in one iteration of the event loop',
    'src/manager/overload/work-queue.ts',
    'if (nowMs >= sliceEndsAt) return;',
    '',
    unit('a burst runs in slices'),
  ),
  mutant(
    'heartbeats-wait-for-sockets',
    'a leader sends no heartbeat while it reads thousands of sockets',
    'src/manager/replica/replica.ts',
    'this.#step(HEARTBEAT_ROUND);',
    'void HEARTBEAT_ROUND;',
    unit('a leader sends heartbeats while a flood of messages'),
  ),
  mutant(
    'deposed-leader-resumes',
    'a leader without a quorum tells a worker which attempts to stop',
    'src/manager/api/handlers/nodes/registration.ts',
    "to stop.\n  await replica.read('control');",
    'to stop.',
    unit('a leader without a quorum resumes no session'),
  ),
];
