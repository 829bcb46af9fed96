/**
 * Finds refusals and their conditions in source code. In `if (!task || isOld) return stale()`, the
 * refusal is `stale()`, and its operands are `task` and `isOld`. A refusal is:
 *
 * - an object with the `code` of an outcome and no `revision`, or with a `verdict`;
 * - a returned string other than `accepted`, or `epoch(0)`, in a function whose return type has
 *   `Outcome`, `Rejection`, `Refusal` or `Verdict` in its name;
 * - each call, returned variable or spread that passes a refusal on. So a shared check such as
 *   `checkSpace` must refuse once for each of its callers.
 *
 * Its operands are the parts of the conditions around it, and of an early return just before it.
 * They are followed into variables, and into the `boolean` functions of `src/cluster/commands`. Any
 * other call is one operand. Exceptions, and commands that succeed without doing anything, are not
 * refusals.
 *
 * The branch coverage of c8 would not do: it shows that the last operand of `a || b` was evaluated,
 * but not that it was ever true.
 */
import { stripTypeScriptTypes } from 'node:module';
import { type AnyNode, type ObjectExpression, parse } from 'acorn';
import { fullAncestor } from 'acorn-walk';

export interface Module {
  readonly file: string;
  /** The source with spaces in place of its types, so that each node keeps its line and offset. */
  readonly code: string;
  /** For each node, the nodes around it, innermost first. */
  readonly parents: ReadonlyMap<AnyNode, readonly AnyNode[]>;
  readonly returnTypes: ReadonlyMap<string, string>;
}

export interface Expression {
  readonly module: Module;
  readonly node: AnyNode;
}

export interface Operand extends Expression {
  /** The value with which it leads to the refusal. */
  readonly refusesIf: boolean;
}

export interface Refusal extends Expression {
  readonly operands: readonly Operand[];
}

/** The name and the return type of a top-level function, as the formatter lays it out. */
const SIGNATURE =
  /^(?:export )?(?:function (\w+)|const (\w+) = )(?:<.*>)?\((?:.*?|.*\n(?: .*\n)+.*?)\): (.+?) (?:\{$|=>)/gm;
const REFUSING_TYPE = /\bOutcome\b|Rejection|Refusal|Verdict/;

export function parseModule(file: string, source: string): Module {
  const code = stripTypeScriptTypes(source);
  const parents = new Map<AnyNode, AnyNode[]>();
  fullAncestor(
    parse(code, { ecmaVersion: 'latest', sourceType: 'module', locations: true }),
    (node, _, path) => parents.set(node, path.slice(0, -1).reverse()),
  );

  const returnTypes = new Map<string, string>();
  for (const [, declared, assigned, type] of source.matchAll(SIGNATURE))
    returnTypes.set((declared ?? assigned) as string, type as string);
  return { file, code, parents, returnTypes };
}

/**
 * Returns the refusals in `modules`, which may pass on those of functions in `libraries`. `codes`
 * are those of all outcomes.
 */
export function findRefusals(
  modules: readonly Module[],
  libraries: readonly Module[],
  codes: ReadonlySet<unknown>,
): Refusal[] {
  const refusingFunctions = new Set<string | null>();
  const found = new Set<AnyNode>();

  function refuses(module: Module, node: AnyNode, parents: readonly AnyNode[]): boolean {
    const hasRefusingType = REFUSING_TYPE.test(
      module.returnTypes.get(getFunctionName(parents)) ?? '',
    );
    const holdsRefusal = (variable: AnyNode): boolean =>
      listValues(findInitializer(module, variable)).some((value) => found.has(value));

    if (node.type === 'ObjectExpression') {
      if (isRefusingObject(node, codes, hasRefusingType)) return true;
      // The object may spread a refusal, as in `{ ...rejection, id }`.
      return node.properties.some((field) => 'argument' in field && holdsRefusal(field.argument));
    }
    if (node.type === 'Identifier') return isReturned(node, parents) && holdsRefusal(node);
    if (refusingFunctions.has(getCallee(node))) {
      const isResultUsed = parents[0]?.type !== 'ExpressionStatement';
      return hasRefusingType ? isResultUsed : isReturned(node, parents);
    }
    return hasRefusingType && isRefusingConstant(module, node, parents);
  }

  // A function that returns the refusal of another one refuses too, so repeat until none is new.
  let previousCount: number;
  do {
    previousCount = found.size;
    for (const module of [...modules, ...libraries]) {
      for (const [node, parents] of module.parents) {
        if (!refuses(module, node, parents)) continue;
        found.add(node);
        refusingFunctions.add(getFunctionName(parents));
      }
    }
  } while (found.size > previousCount);

  return modules.flatMap((module) =>
    [...module.parents.keys()]
      .filter((node) => found.has(node))
      .map((node) => ({ module, node, operands: findOperands(modules, { module, node }) })),
  );
}

const getCallee = (node: AnyNode): string | null =>
  node.type === 'CallExpression' && node.callee.type === 'Identifier' ? node.callee.name : null;

/** The name of the top-level declaration around a node. */
function getFunctionName(parents: readonly AnyNode[]): string {
  const id = parents.findLast(
    (each) => each.type === 'FunctionDeclaration' || each.type === 'VariableDeclarator',
  )?.id;
  return id?.type === 'Identifier' ? id.name : '';
}

function isRefusingObject(
  { properties }: ObjectExpression,
  codes: ReadonlySet<unknown>,
  hasRefusingType: boolean,
): boolean {
  const fields = new Map<string, AnyNode>();
  for (const each of properties)
    if (each.type === 'Property' && each.key.type === 'Identifier')
      fields.set(each.key.name, each.value);

  // The first two mark a success. The ending of a task has an `outcome`, and may have a code too.
  if (['revision', 'epochs', 'outcome'].some((name) => fields.has(name))) return false;
  const code = fields.get('code');
  if (code === undefined) return fields.has('verdict');
  return code.type === 'Literal' ? codes.has(code.value) : hasRefusingType;
}

/** A reason or verdict that is returned as a string, or the epoch of a refused assignment. */
function isRefusingConstant({ code }: Module, node: AnyNode, parents: readonly AnyNode[]): boolean {
  const isReason =
    node.type === 'TemplateLiteral' ||
    (node.type === 'Literal' && typeof node.value === 'string' && node.value !== 'accepted');
  return isReason ? isReturned(node, parents) : code.slice(node.start, node.end) === 'epoch(0)';
}

/** The parts of an expression that may become its value. */
function listValues(node: AnyNode | null | undefined): AnyNode[] {
  if (node == null) return [];
  if (node.type === 'ConditionalExpression')
    return [node.consequent, node.alternate].flatMap(listValues);
  if (node.type !== 'LogicalExpression') return [node];
  return (node.operator === '&&' ? [node.right] : [node.left, node.right]).flatMap(listValues);
}

const isReturned = (node: AnyNode, parents: readonly AnyNode[]): boolean =>
  parents.some(
    (each) =>
      (each.type === 'ReturnStatement' && listValues(each.argument).includes(node)) ||
      (each.type === 'ArrowFunctionExpression' && listValues(each.body).includes(node)),
  );

/** The initial value of the variable that `node` names, or null. */
function findInitializer({ parents }: Module, node: AnyNode): AnyNode | null {
  if (node.type !== 'Identifier') return null;
  const declarations = (parents.get(node) ?? [])
    .flatMap((each): AnyNode[] =>
      each.type === 'BlockStatement' || each.type === 'Program' ? each.body : [],
    )
    .flatMap((each) => (each.type === 'VariableDeclaration' ? each.declarations : []));
  return (
    declarations.find(({ id }) => id.type === 'Identifier' && id.name === node.name)?.init ?? null
  );
}

/**
 * The operands of the conditions around a refusal, and of an early return just before it. A call
 * that is not returned at once has none: its conditions only say whether the check is needed.
 */
function findOperands(modules: readonly Module[], { module, node }: Expression): Operand[] {
  const parents = module.parents.get(node) ?? [];
  if (node.type === 'CallExpression' && !isReturned(node, parents) && getCallee(node) !== 'epoch')
    return [];

  const operands: Operand[] = [];
  const add = (test: AnyNode, refusesIf: boolean) =>
    operands.push(...split(modules, { module, node: test, refusesIf }));

  let child = node;
  for (const parent of parents) {
    if (parent.type === 'IfStatement' || parent.type === 'ConditionalExpression') {
      if (child !== parent.test) add(parent.test, child === parent.consequent);
    } else if (parent.type === 'BlockStatement' && child.type === 'ReturnStatement') {
      const before = parent.body[parent.body.indexOf(child) - 1];
      if (child.argument === node && before?.type === 'IfStatement')
        if (before.consequent.type === 'ReturnStatement') add(before.test, false);
    }
    child = parent;
  }
  return operands;
}

/** Splits a condition at `&&`, `||` and `!`, also within the variables and predicates it names. */
function split(
  modules: readonly Module[],
  condition: Operand,
  outer: readonly AnyNode[] = [],
): Operand[] {
  const { module, node, refusesIf } = condition;
  // A predicate may call itself.
  if (outer.includes(node)) return [];

  const splitPart = (part: Partial<Operand>) =>
    split(modules, { ...condition, ...part }, [...outer, node]);
  if (node.type === 'UnaryExpression' && node.operator === '!')
    return splitPart({ node: node.argument, refusesIf: !refusesIf });
  if (node.type === 'LogicalExpression' && node.operator !== '??')
    return [{ node: node.left }, { node: node.right }].flatMap(splitPart);

  const initializer = findInitializer(module, node);
  const parts =
    initializer?.type === 'LogicalExpression'
      ? [{ node: initializer }]
      : listPredicateConditions(modules, condition);
  return [condition, ...parts.flatMap(splitPart)];
}

/** If the operand calls a boolean function of `modules`, the conditions that decide its result. */
function listPredicateConditions(modules: readonly Module[], call: Operand): Operand[] {
  const name = getCallee(call.node) ?? '';
  const module = [call.module, ...modules].find(({ returnTypes }) => returnTypes.has(name));
  if (module?.returnTypes.get(name) !== 'boolean') return [];

  return [...module.parents].flatMap(([node, parents]): Operand[] => {
    const [parent] = parents;
    const isResult =
      parent?.type === 'ReturnStatement' ||
      (parent?.type === 'ArrowFunctionExpression' && parent.expression && parent.body === node);
    if (!isResult || getFunctionName(parents) !== name) return [];
    if (parents.filter(({ type }) => type.includes('Function')).length > 1) return [];

    if (node.type !== 'Literal') return [{ ...call, module, node }];
    const guard = parents.find((each) => each.type === 'IfStatement');
    return guard ? [{ module, node: guard.test, refusesIf: node.value === call.refusesIf }] : [];
  });
}
