import { Command } from 'commander';
import { readContexts } from '../../terminal/contexts.ts';
import { removeContext } from './login.ts';

export const command = (): Command =>
  new Command('logout')
    .description('The token is deleted from this computer, but it is not revoked.')
    .argument('<context>', 'the name of the stored login, as listed by quorate login')
    .action((name: string) => removeContext(readContexts(), name));
