import type { Command } from 'commander';
import { createPauseCommand } from './pause.js';

export const command = (): Command =>
  createPauseCommand(
    'resume',
    'Start tasks again. A queue that was paused by name stays paused until quorate queues resume.',
  );
