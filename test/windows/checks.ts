import { type ListParts, runProgram } from '../checks/part.js';

export const listParts: ListParts = () => [
  {
    name: 'windows',
    what: 'The SDK, agents, `quorate dev` and commands run on Node.js 22 and 20 for Windows, under Wine.',
    tier: 'rotation',
    guards: ['system', 'src/agent', 'test/windows'],
    command: runProgram('windows/main', '22', '20'),
    tools: ['wine'],
  },
];
