/**
 * Tests that start many real processes, and so take much CPU. `make test-e2e` runs
 * them and CI does, `make test` does not: it stays under 5 minutes of CPU (`make test-times`).
 */
export const E2E_FILES: readonly string[] = [
  'attempts',
  'backlog',
  'cli',
  'connections',
  'contract',
  'credentials',
  'disk-cure',
  'disk-damage',
  'events',
  'exclusive',
  'handler-faults',
  'logs',
  'lost-responses',
  'managers',
  'old-disks',
  'page-commands',
  'page-snippets',
  'planned-restart',
  'queues',
  'restore-drill',
  'sdk',
  'scheduling',
  'sizes',
  'startup-errors',
  'tls',
  'tokens',
  'witness',
  'worker-kills',
].map((name) => `test/e2e/${name}.test.js`);
