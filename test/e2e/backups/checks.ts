import { type ListParts, runTests } from '../../checks/part.js';

export const listParts: ListParts = () => [
  {
    name: 'backups-garage',
    what: 'A cluster backs up to Garage, loses its leader during an upload, and is restored from the store.',
    tier: 'nightly',
    command: runTests(['e2e/backups/garage.long']),
    tools: ['garage', 'age-keygen'],
  },
  {
    name: 'backups-guide',
    what: 'The commands of the guide to backups in a store work as they are written.',
    tier: 'nightly',
    command: runTests(['e2e/backups/guide.long']),
    tools: ['garage', 'age-keygen'],
    reads: ['pages'],
  },
];
