// Reduces the text of a function to what the next build of the same source leaves alone. A
// variable counts by where it first occurs, so its name does not matter. Nodes store and exchange
// the results, so a change here makes every command look edited, and needs a new stored format.

import { hash } from 'node:crypto';
import { crc32 } from 'node:zlib';
import { type AnyNode, type Function as FunctionNode, type MemberExpression, parse } from 'acorn';
import type { Fingerprint } from '../../ports/fingerprints.ts';

const wordBits = 128;
const arithmetic = /^(\*\*|[-+*/%])(?:=|\+|-)?$/;
/** No bundler renames these, and one in place of another is an edit. */
const builtIns =
  /^(?:Array|BigInt|Boolean|Date|Infinity|JSON|Map|Math|NaN|Number|Object|Set|String|(?:de|en)codeURI(?:Component)?|isFinite|isNaN|parseFloat|parseInt|undefined)$/;
/** A minifier gives the exports of other modules such short names, anew in each build. */
const mangledLengthMax = 2;
/** The fields of nodes that tell only how something is spelt. */
const spellingFields = new Set(['start', 'end', 'raw', 'shorthand', 'method', 'computed', 'tail']);

/** The variables that are visible at some place, each with the object that stands for it. */
type Scope = ReadonlyMap<string, object>;

interface Reading {
  readonly isMinified: boolean;
  /** The variables of the function, and the names from outside it, as they first occur. */
  readonly numbers: Map<object | string, number>;
  readonly operators: Set<string>;
  readonly words: Set<string>;
}

/** Undefined for a function without a text, such as a bound one. */
export function textFingerprint(
  text: string,
): Omit<Fingerprint, 'version' | 'command' | 'isFrozen'> | undefined {
  const found = functionIn(`(${text})`) ?? functionIn(`({${text}})`);
  if (found === undefined) return undefined;
  const isMinified = !/\s\(?$/.test(found.source.slice(0, found.node.body.start));
  const reading: Reading = {
    isMinified,
    numbers: new Map(),
    operators: new Set(),
    words: new Set(),
  };
  const syntax = JSON.stringify(shapeOf(reading, found.node, new Map()));
  let words = 0n;
  for (const word of reading.words) words |= 1n << BigInt(crc32(word) % wordBits);
  return {
    syntax: hash('sha256', syntax, 'base64').slice(0, 12),
    isMinified,
    outsideCount: [...reading.numbers.keys()].filter((each) => typeof each === 'string').length,
    operators: [...reading.operators].sort().join(''),
    words: words.toString(16),
  };
}

/** @param source a function in parentheses, or an object with one method */
function functionIn(source: string): { node: AnyNode & FunctionNode; source: string } | undefined {
  try {
    const [statement] = parse(source, {
      ecmaVersion: 'latest',
      allowImportExportEverywhere: true,
      allowSuperOutsideMethod: true,
      checkPrivateFields: false,
    }).body;
    const value = statement?.type === 'ExpressionStatement' ? statement.expression : undefined;
    const [method] = value?.type === 'ObjectExpression' ? value.properties : [];
    const node = method?.type === 'Property' ? method.value : value;
    return node && isFunction(node) ? { node, source } : undefined;
  } catch (error) {
    if (error instanceof SyntaxError) return undefined;
    throw error;
  }
}

/** The syntax of a node as JSON. The parser bounds the depth. */
function shapeOf(reading: Reading, node: AnyNode, outer: Scope): unknown {
  const scope = scopeIn(node, outer);
  const shape = (child: AnyNode): unknown => shapeOf(reading, child, scope);
  const statements = (list: readonly AnyNode[]): unknown[] =>
    list.flatMap((each) => (each.type === 'EmptyStatement' ? [] : (shape(each) as unknown[])));
  const outside = outsideNameOf(reading, node, scope);
  if (outside !== undefined) return numberOf(reading, outside);
  if (isFunction(node)) {
    const parameters = node.params.map(shape);
    const body = node.expression ? [['return', shape(node.body)]] : shape(node.body);
    const name = node.type === 'FunctionDeclaration' && node.id && shape(node.id);
    return [['function', name, node.generator, parameters, body]];
  }
  // A statement gives a list, so that braces around a single one do not count.
  switch (node.type) {
    case 'BlockStatement':
      return statements(node.body);
    case 'ReturnStatement':
      return [['return', node.argument ? shape(node.argument) : 'undefined']];
    case 'VariableDeclaration':
      return node.declarations.map(shape);
    case 'Identifier':
      return scope.has(node.name) ? numberOf(reading, scope.get(node.name) as object) : node.name;
    case 'Literal':
      if (typeof node.value === 'number' && node.value > 1) reading.words.add(String(node.value));
      return node.regex ?? `${typeof node.value} ${String(node.value)}`;
    case 'TemplateLiteral':
      return [node.quasis.map(({ value }) => value.cooked), node.expressions.map(shape)];
    case 'MemberExpression': {
      const name = nameOf(node.property, node.computed);
      if (name !== undefined && !isOutside(reading, node, scope)) reading.words.add(name);
      return ['.', shape(node.object), name ?? [shape(node.property)], node.optional];
    }
    case 'Property':
    case 'PropertyDefinition':
    case 'MethodDefinition': {
      const name = nameOf(node.key, node.computed);
      if (name !== undefined) reading.words.add(name);
      return [':', name ?? [shape(node.key)], node.value && shape(node.value)];
    }
    case 'BreakStatement':
    case 'ContinueStatement':
      return [[node.type, node.label && numberOf(reading, `${node.label.name}:`)]];
    case 'LabeledStatement':
      return [[numberOf(reading, `${node.label.name}:`), shape(node.body)]];
    default:
      return otherShapeOf(reading, node, scope);
  }
}

function otherShapeOf(reading: Reading, node: AnyNode, scope: Scope): unknown {
  if (
    node.type === 'UnaryExpression' &&
    node.operator === 'void' &&
    node.argument.type === 'Literal'
  )
    return 'undefined';
  // So esbuild keeps the name of a function, which is that of a variable.
  if (node.type === 'CallExpression' && outsideNameOf(reading, node.callee, scope) === '__name')
    return node.arguments[0] && shapeOf(reading, node.arguments[0], scope);
  // A minifier computes what has only constants, so its numbers and operators are no words.
  const inner = isConstant(node)
    ? { ...reading, operators: new Set<string>(), words: new Set<string>() }
    : reading;
  const operator = 'operator' in node && node.type !== 'UnaryExpression' ? node.operator : '';
  const [, sign] = arithmetic.exec(operator) ?? [];
  if (sign !== undefined) inner.operators.add(sign);
  const fieldShape = (value: unknown): unknown => {
    if (Array.isArray(value)) return value.map(fieldShape);
    return isNode(value) ? shapeOf(inner, value, scope) : value;
  };
  const fields = Object.entries(node).filter(([name]) => !spellingFields.has(name));
  // A newer parser may have further fields, which are empty for syntax that this one reads.
  const given = fields.filter(([, value]) => value && (value as unknown[]).length !== 0);
  return [
    Object.fromEntries(
      given.sort(([a], [b]) => (a < b ? -1 : 1)).map(([name, value]) => [name, fieldShape(value)]),
    ),
  ];
}

function numberOf({ numbers }: Reading, variable: object | string): number {
  return numbers.getOrInsert(variable, numbers.size);
}

/**
 * The name of something outside the function, in each form that a bundler gives an import: `name`,
 * `module.n` and `(0, module.name)`.
 */
function outsideNameOf(reading: Reading, node: AnyNode, scope: Scope): string | undefined {
  if (node.type === 'Identifier') {
    const isKnown = scope.has(node.name) || builtIns.test(node.name);
    return isKnown ? undefined : node.name;
  }
  const [zero, callee] =
    node.type === 'SequenceExpression' && node.expressions.length === 2 ? node.expressions : [];
  const member = zero?.type === 'Literal' ? callee : node;
  if (member?.type !== 'MemberExpression' || member.object.type !== 'Identifier') return undefined;
  const [module, name] = [
    outsideNameOf(reading, member.object, scope),
    nameOf(member.property, member.computed),
  ];
  if (module === undefined || name === undefined) return undefined;
  const isMangled = reading.isMinified && name.length <= mangledLengthMax;
  return member !== node || isMangled ? `${module}.${name}` : undefined;
}

/** Whether a chain of properties begins outside the function. A bundler may put its value there. */
function isOutside(reading: Reading, { object }: MemberExpression, scope: Scope): boolean {
  if (object.type === 'MemberExpression') return isOutside(reading, object, scope);
  return outsideNameOf(reading, object, scope) !== undefined;
}

/** Undefined for a property whose name is computed. */
function nameOf(key: AnyNode, isComputed: boolean): string | undefined {
  if (key.type === 'Literal') return String(key.value);
  if (key.type === 'PrivateIdentifier') return '#';
  return key.type === 'Identifier' && !isComputed ? key.name : undefined;
}

function isConstant(node: AnyNode): boolean {
  if (node.type !== 'BinaryExpression') return node.type === 'Literal';
  return isConstant(node.left) && isConstant(node.right);
}

/** The scope within a node: the outer one, with the variables that the node declares. */
function scopeIn(node: AnyNode, outer: Scope): Scope {
  const patterns = declaredBy(node);
  if (patterns.length === 0) return outer;
  return new Map([...outer, ...patterns.flatMap(namesIn).map((name) => [name, {}] as const)]);
}

function declaredBy(node: AnyNode): AnyNode[] {
  if (isFunction(node)) {
    const name = node.type === 'FunctionExpression' && node.id ? [node.id] : [];
    return [...name, ...node.params, ...hoistedIn(node.body)];
  }
  if (node.type === 'CatchClause') return node.param ? [node.param] : [];
  const children =
    node.type === 'SwitchStatement' ? node.cases.flatMap(childrenOf) : childrenOf(node);
  return children.flatMap((child): AnyNode[] => {
    if (child.type === 'VariableDeclaration')
      return child.kind === 'var' || node.type === 'SwitchCase'
        ? []
        : child.declarations.map(({ id }) => id);
    const isNamed = child.type === 'FunctionDeclaration' || child.type === 'ClassDeclaration';
    return isNamed && child.id ? [child.id] : [];
  });
}

/** What `var` declares, for the whole function. */
function hoistedIn(node: AnyNode): AnyNode[] {
  if (isFunction(node)) return [];
  const isVar = node.type === 'VariableDeclaration' && node.kind === 'var';
  return isVar ? node.declarations.map(({ id }) => id) : childrenOf(node).flatMap(hoistedIn);
}

function namesIn(pattern: AnyNode): string[] {
  if (pattern.type === 'Identifier') return [pattern.name];
  if (pattern.type === 'Property') return namesIn(pattern.value);
  if (pattern.type === 'AssignmentPattern') return namesIn(pattern.left);
  return childrenOf(pattern).flatMap(namesIn);
}

function childrenOf(node: AnyNode): AnyNode[] {
  return Object.values(node).flat().filter(isNode);
}

function isNode(value: unknown): value is AnyNode {
  return typeof (value as Partial<AnyNode> | undefined)?.type === 'string';
}

function isFunction(node: AnyNode): node is AnyNode & FunctionNode {
  return /^(?:ArrowFunctionExpression|FunctionExpression|FunctionDeclaration)$/.test(node.type);
}
