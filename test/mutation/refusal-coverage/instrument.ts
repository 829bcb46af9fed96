/** Puts probes around refusals and operands, and names those that the tests have missed. */
import type { SourceLocation } from 'acorn';
import type { Expression, Module, Refusal } from './find.ts';
import { refusedCommands, seen } from './probes.ts';

const getId = ({ module, node }: Expression): string => `${module.file}:${node.start}-${node.end}`;

/** The code of the module with calls to `probes`, a name that the caller must bind to probes.ts. */
export function instrument(module: Module, refusals: readonly Refusal[]): string {
  const probed = {
    refusal: new Set(refusals.map(({ node }) => node)),
    operand: new Set(refusals.flatMap(({ operands }) => operands.map(({ node }) => node))),
  };

  const text = module.code.split('');
  // Inner nodes come first, so each call encloses the earlier ones.
  for (const node of module.parents.keys())
    for (const [probe, nodes] of Object.entries(probed)) {
      if (!nodes.has(node)) continue;
      text[node.start] = `probes.${probe}('${getId({ module, node })}', ${text[node.start]}`;
      text[node.end - 1] += ')';
    }
  return text.join('');
}

/** One line for each missing test, which begins with the file and line in the source. */
export function listGaps(refusals: readonly Refusal[]): string[] {
  const gaps = new Set<string>();
  const addGap = ({ module, node }: Expression, problem: string): void => {
    const { line } = (node.loc as SourceLocation).start;
    const text = module.code.slice(node.start, node.end).replace(/\s+/g, ' ').slice(0, 80);
    gaps.add(`${module.file}:${line}: ${problem}: ${text}`);
  };

  // An operand can lead to several refusals, of which one is enough.
  const fired = new Set<string>();
  const reached = refusals.filter((refusal) => {
    const commands = refusedCommands.filter((marks) => marks.has(getId(refusal)));
    if (commands.length === 0) addGap(refusal, 'no test is refused here');
    for (const operand of refusal.operands) {
      const mark = `${getId(operand)}=${operand.refusesIf}`;
      if (commands.some((marks) => marks.has(mark))) fired.add(mark);
    }
    return commands.length > 0;
  });

  for (const operand of reached.flatMap(({ operands }) => operands)) {
    const { refusesIf } = operand;
    const id = getId(operand);
    if (!fired.has(`${id}=${refusesIf}`))
      addGap(operand, `no test is refused because this is ${refusesIf}`);
    if (!seen.has(`${id}=${!refusesIf}`)) addGap(operand, `no test makes this ${!refusesIf}`);
  }
  return [...gaps];
}
