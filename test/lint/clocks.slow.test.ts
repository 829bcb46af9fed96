/**
 * No expression in src/ mixes wall, monotonic and cluster time. The compiler checks assignments of
 * these types, and this test checks arithmetic.
 */
import { join, relative } from 'node:path';
import { type Expression, type Node, type SourceFile, SyntaxKind } from 'typescript/ast';
import * as is from 'typescript/ast/is';
import { API, type Project, type Type } from 'typescript/sync';
import type { ClusterTime, MonotonicTime, WallTime } from '../../src/model/time.ts';
import t from '../support/exact-tap.ts';
import { packageRoot } from '../support/package-root.ts';

const root = packageRoot();
const api = new API({ cwd: root });
t.teardown(() => api.close());
const config = join(root, 'tsconfig.json');
const { program, checker } = api
  .createSnapshot({ openProjects: [config] })
  .getConfiguredProject(config) as Project;

const clocksByType = new Map<Type, string | undefined>();

/** Returns 'Wall', 'Monotonic' or 'Cluster' for a time type, and undefined for any other type. */
function clockOfType(type: Type | undefined): string | undefined {
  if (type === undefined) return undefined;
  // The pattern also accepts unions, such as `0 | WallTime` and `WallTime | null`.
  if (!clocksByType.has(type))
    clocksByType.set(
      type,
      /^(?:\d+ \| )?(Wall|Monotonic|Cluster)Time(?: \||$)/.exec(checker.typeToString(type))?.[1],
    );
  return clocksByType.get(type);
}

const NUMBER = checker.getNumberType();
/** The expressions that can have a time type. */
const TYPED = [
  is.isIdentifier,
  is.isPropertyAccessExpression,
  is.isElementAccessExpression,
  is.isCallExpression,
  is.isAsExpression,
];

const isMath = (node: Node): boolean =>
  is.isCallExpression(node) && /^Math\.(min|max|floor|ceil|round)$/.test(node.expression.getText());

/** The subexpressions that must be on the same clock. */
function operandsOf(node: Node): readonly Node[] {
  if (is.isParenthesizedExpression(node)) return [node.expression];
  if (is.isConditionalExpression(node)) return [node.whenTrue, node.whenFalse];
  if (is.isCallExpression(node) && isMath(node)) return [...node.arguments];
  // These are sums, differences, comparisons, `+=`, `-=` and `??`.
  return is.isBinaryExpression(node) &&
    /^([-+<>]=?|[=!]==|\?\?)$/.test(node.operatorToken.getText())
    ? [node.left, node.right]
    : [];
}

/**
 * A time plus or minus a duration stays on its clock, also through a variable. The difference of
 * two times is a duration, and has no clock.
 */
function clockOf(node: Node): string | undefined {
  const clocks = operandsOf(node).map(clockOf);
  if (is.isBinaryExpression(node)) {
    if (node.operatorToken.kind === SyntaxKind.MinusToken)
      return clocks[1] === undefined ? clocks[0] : undefined;
    if (!['+', '??'].includes(node.operatorToken.getText())) return undefined;
  }
  if (clocks.length > 0) return clocks.find((clock) => clock !== undefined);

  if (!TYPED.some((test) => test(node))) return undefined;
  const type = checker.getTypeAtLocation(node);
  if (type !== NUMBER || !is.isIdentifier(node)) return clockOfType(type);

  // A variable of the plain type `number` has the clock of its initial value.
  const declaration = checker.getSymbolAtLocation(node)?.valueDeclaration?.resolve();
  return declaration !== undefined &&
    is.isVariableDeclaration(declaration) &&
    declaration.initializer !== undefined
    ? clockOf(declaration.initializer)
    : undefined;
}

/**
 * The expressions of a file that mix clocks. A deliberate conversion casts its operand `as number`.
 */
function findMixed(path: string): string[] {
  const file = program.getSourceFile(path) as SourceFile;
  const found: string[] = [];

  const visit = (node: Node): void => {
    const clocks = new Set(operandsOf(node).map(clockOf));
    clocks.delete(undefined);
    // A time must also suit the place where it is used, such as a parameter.
    if (clocks.size === 1 && clockOf(node) !== undefined)
      clocks.add(clockOfType(checker.getContextualType(node as Expression)) ?? clockOf(node));
    if (clocks.size > 1) found.push(node.getText());
    node.forEachChild(visit);
  };

  // Asking for types is slow, so files that mention no time are skipped.
  if (/(Ms|Time|At|Until|[dD]eadline|\bat)\b/.test(file.text)) visit(file);
  return found;
}

t.test('no expression in the product mixes clocks', async (t) => {
  const paths = program.getRootFileNames().filter((path) => path.startsWith(join(root, 'src')));
  t.ok(paths.length > 100);
  t.same(
    paths.flatMap((path) => findMixed(path).map((text) => `${relative(root, path)}: ${text}`)),
    [],
  );
});

/** Is never called. The test below searches this function for its four mistakes. */
export function examples(wall: WallTime, monotonic: MonotonicTime, cluster: ClusterTime): unknown {
  // @ts-expect-error The compiler rejects an assignment across clocks.
  const assigned: ClusterTime = wall;
  const shifted: ClusterTime = wall + 1;
  const deadline = monotonic + 1000;
  const correct: ClusterTime = cluster + (deadline - monotonic);
  return [
    assigned,
    shifted,
    correct,
    wall - cluster,
    deadline < wall,
    Math.max(cluster, monotonic),
  ];
}

t.test('the check finds the mistakes in the examples', async (t) => {
  t.same(findMixed(join(root, 'test/lint/clocks.slow.test.ts')), [
    'wall + 1',
    'wall - cluster',
    'deadline < wall',
    'Math.max(cluster, monotonic)',
  ]);
});
