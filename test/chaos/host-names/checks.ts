import { type ListParts, runProgram } from '../../runner/checks/part.ts';

const GUARDS = [
  'src/shared/host-names.ts',
  'src/client/transport/pool.ts',
  'src/manager/peers',
  'src/manager/membership',
  'src/manager/replica/machine-monitor.ts',
  'src/manager/replica/readiness.ts',
  'src/manager/bootstrap/discovery.ts',
  'src/manager/listen-addresses.ts',
  'test/chaos/host-names',
];
const TOOLS = ['root', 'ip', 'nft'];

export const listParts: ListParts = (size) => [
  {
    name: 'host-names',
    what: 'Managers and clients cope with host names that are slow, wrong or absent.',
    tier: 'rotation',
    members: [
      {
        name: 'random-faults',
        what: 'A majority of real managers has a leader, although addresses change, names are slow, wrong or absent, and ports are blocked. A stop that was allowed never costs the cluster its leader.',
        guards: GUARDS,
        command: runProgram('chaos/host-names/main'),
        seeds: `1..${size(30, 60)}`,
        tools: TOOLS,
        variables: ['BUILD'],
      },
      {
        name: 'stories',
        what: 'Managers say why they cannot connect, and commands and the Python client work with slow and dead names.',
        guards: [...GUARDS, 'python/quorate/client'],
        command: runProgram('chaos/host-names/main', 'stories'),
        tools: [...TOOLS, 'python3'],
        variables: ['BUILD'],
      },
    ],
  },
];
