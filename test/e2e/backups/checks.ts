import { type ListParts, runTests } from '../../runner/checks/part.ts';
import { DOCKER } from '../../runner/checks/tools.ts';

export const listParts: ListParts = () => [
  {
    name: 'postgres-restore',
    what: 'PostgreSQL loses its machine under load, and one command restores it on another, in a container and as a program.',
    tier: 'gate',
    guards: ['src/backups', 'src/manager/backups', 'src/worker/volumes'],
    command: runTests(['e2e/backups/postgres.long']),
    tools: [...DOCKER, 'postgres', 'minio', 'sqlite3'],
  },
  {
    name: 'backups',
    what: 'The state and the volumes are backed up to real stores and restored, although dumps fail and processes are killed.',
    tier: 'rotation',
    members: [
      {
        name: 'garage',
        what: 'A cluster backs up to Garage, loses its leader during an upload, and is restored from the store.',
        guards: ['src/backups', 'src/manager/backups'],
        command: runTests(['e2e/backups/garage.long']),
        tools: ['garage', 'age-keygen'],
      },
      {
        name: 'volume-recipes',
        what: 'Each recipe of the guide to backups restores a real database with awkward contents.',
        command: runTests(['e2e/backups/recipes.long']),
        tools: ['garage', 'postgres', 'mariadbd', 'sqlite3', 'valkey-server', 'redis-server'],
        guards: ['src/worker/backups', 'docs/operations/backup.md'],
      },
      {
        name: 'volume-dumps',
        what: 'Dumps hang, are interrupted and collapse, and a new cluster restores the volume of an old cluster.',
        command: runTests(['e2e/backups/dumps.long']),
        guards: ['src/backups', 'src/worker/backups', 'src/manager/api/handlers/backups'],
        tools: ['garage', 'sqlite3'],
      },
      {
        name: 'volume-restore-checks',
        what: 'Bad restores of Valkey and SQLite are refused, and a test cannot reach the live data, with programs, containers and killed workers.',
        guards: ['src/worker/backups'],
        command: runTests(['e2e/backups/restore-checks.long']),
        tools: [...DOCKER, 'minio', 'sqlite3', 'valkey-server'],
      },
      {
        name: 'volume-kills',
        what: 'The worker and the leader are killed in each phase of a backup and of a restore of a volume.',
        guards: ['src/backups', 'src/manager/backups', 'src/worker/volumes'],
        command: runTests(['e2e/backups/volume-kills.long']),
        tools: ['garage', 'sqlite3'],
      },
    ],
  },
];
