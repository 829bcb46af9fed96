import { type ListParts, runProgram } from '../../runner/checks/part.ts';

export const listParts: ListParts = () => [
  {
    name: 'windows',
    what: 'The SDK, agents, `quorate dev` and commands run on Node.js for Windows, under Wine.',
    tier: 'rotation',
    guards: ['system', 'src/agent', 'test/compatibility/windows'],
    command: runProgram('compatibility/windows/main', '26'),
    tools: ['wine'],
  },
];
