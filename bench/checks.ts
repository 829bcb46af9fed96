import type { ListParts } from '../test/checks/part.js';

export const listParts: ListParts = (size) => [
  {
    name: 'delayed',
    what: 'On an idle machine, a million delayed tasks cost almost no CPU, and 10,000 that are due at once start within two seconds.',
    tier: 'nightly',
    command: ['node', 'dist/bench/delayed.js'],
  },
  {
    name: 'footprint',
    what: 'Many tasks pass through a cluster that keeps a few, and its directories stay within three times what they hold.',
    tier: 'nightly',
    command: [
      'node',
      'dist/bench/footprint.js',
      '--tasks',
      size(100_000, 10_000_000),
      '--kept',
      size(10_000, 100_000),
      '--stops',
      size(2, 5),
      '--event-retention',
      '16MiB',
    ],
  },
];
