import type { Command } from 'commander';
import { pausingVerb } from './pause.js';

export const command = (): Command =>
  pausingVerb(
    'resume',
    'Start tasks again. A handler that was paused by name must be resumed by name.',
  );
