/** Finds the faults that a file can have, and writes code in which each can be switched on. */
import type { AnyNode, BinaryExpression, IfStatement, SourceLocation } from 'acorn';
import { seededRandom } from '../../support/seeded-random.ts';
import type { Module } from '../refusal-coverage/find.ts';
import { type Comparison, MOVED_BOUNDARIES } from './switches.ts';

/** A deleted guard is a condition that is always `true` or always `false`. */
type Change = 'true' | 'false' | 'negated' | 'boundary';

export interface Fault {
  readonly id: string;
  readonly module: Module;
  readonly node: AnyNode;
  readonly change: Change;
  readonly line: number;
}

const EXITS = ['ReturnStatement', 'ThrowStatement', 'ContinueStatement', 'BreakStatement'];
/** These operands are values and no conditions, as in `...(hasGroup && { group })`. */
const VALUES = ['ObjectExpression', 'ArrayExpression', 'Literal', 'TemplateLiteral'];

function leavesEarly({ consequent }: IfStatement): boolean {
  const last = consequent.type === 'BlockStatement' ? consequent.body.at(-1) : consequent;
  return EXITS.includes(last?.type ?? '');
}

function listChanges(node: AnyNode): [AnyNode, Change][] {
  if (node.type === 'IfStatement' && !node.alternate) {
    // Without its guard, an early exit never happens, and any other statement always runs.
    const deleted = leavesEarly(node) ? 'false' : 'true';
    return [
      [node.test, deleted],
      [node.test, 'negated'],
    ];
  }
  if (node.type === 'IfStatement' || node.type === 'ConditionalExpression')
    return [[node.test, 'negated']];

  if (node.type === 'LogicalExpression' && node.operator !== '??') {
    const deleted = node.operator === '&&' ? 'true' : 'false';
    // `a && b && c` has three operands, and `a && b` is not among them.
    return [node.left, node.right]
      .filter((side) => side.type !== 'LogicalExpression' || side.operator !== node.operator)
      .filter((operand) => !VALUES.includes(operand.type))
      .map((operand) => [operand, deleted]);
  }

  const isComparison = node.type === 'BinaryExpression' && node.operator in MOVED_BOUNDARIES;
  return isComparison ? [[node, 'boundary']] : [];
}

export function findFaults(module: Module): Fault[] {
  return [...module.parents.keys()]
    .flatMap(listChanges)
    .sort(([a], [b]) => a.start - b.start)
    .map(([node, change]) => {
      const { line } = (node.loc as SourceLocation).start;
      const id = `${module.file}:${node.start}-${node.end}:${change}`;
      return { id, module, node, change, line };
    });
}

/** The offset of a comparison's operator. Only spaces and parentheses can stand around it. */
const findOperator = ({ code }: Module, { left, operator }: BinaryExpression): number =>
  code.indexOf(operator, left.end);

/** The file and line, and then a change such as `used < limit → <=`. */
export function describeFault({ module, node, change, line }: Fault): string {
  const original = module.code.slice(node.start, node.end).replace(/\s+/g, ' ');
  const faulty =
    change === 'boundary'
      ? MOVED_BOUNDARIES[(node as BinaryExpression).operator as Comparison]
      : change;
  return `${module.file}:${line} | ${original} → ${faulty}`;
}

/** The code of a module with calls to `switches`, which the caller must bind to switches.ts. */
export function addSwitches(module: Module, faults: readonly Fault[]): string {
  const text = module.code.split('');
  const boundaries = faults.filter(({ change }) => change === 'boundary');
  const conditions = faults.filter(({ change }) => change !== 'boundary');
  // Each call encloses the earlier ones, so inner nodes come first.
  const innerFirst = [...boundaries, ...conditions].sort(
    (a, b) => a.node.end - a.node.start - (b.node.end - b.node.start),
  );

  for (const { id, node, change } of innerFirst) {
    let call = `switches.condition('${id}', '${change}', `;
    if (change === 'boundary' && node.type === 'BinaryExpression') {
      const offset = findOperator(module, node);
      text.fill('', offset, offset + node.operator.length);
      text[offset] = `, '${node.operator}',`;
      call = `switches.compare('${id}', `;
    }
    text[node.start] = ` ${call}${text[node.start]}`;
    text[node.end - 1] += ')';
  }
  return text.join('');
}

/** Takes a random item from each group in turn, so that a large group gets no larger share. */
export function drawSample<T>(groups: readonly (readonly T[])[], count: number, seed: number): T[] {
  const random = seededRandom(seed);
  const remaining = groups.map((group) => [...group]);
  const sample: T[] = [];
  while (sample.length < count && remaining.some((group) => group.length > 0))
    for (const group of remaining)
      if (sample.length < count && group.length > 0)
        sample.push(...group.splice(random.uint32() % group.length, 1));
  return sample;
}
