import { Command } from 'commander';
import { readContexts } from '../lib/contexts.js';
import { removeContext } from './login.js';

export const command = (): Command =>
  new Command('logout')
    .description('Delete a stored cluster, with its token. The token is not revoked.')
    .argument('<context>', 'its name, as quorate login lists it')
    .action((name: string) => removeContext(readContexts(), name));
