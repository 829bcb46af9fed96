import type { Command } from 'commander';
import { createPauseCommand } from './pause.ts';

export const command = (): Command =>
  createPauseCommand(
    'resume',
    'A queue that was paused by name stays paused until you run quorate queues resume.',
  );
