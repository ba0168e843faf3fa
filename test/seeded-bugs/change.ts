// How a seeded bug says what it changes: the name of a function, and one of a few kinds of change
// at a place that syntax names ("the second condition"). No text of the source is quoted, so that
// files, variables and lines may change freely.

import { parseSync } from 'oxc-parser';

/**
 * A change within one function. `at` counts the places of that kind within it, in the order of the
 * text, from 1 (default).
 */
export type Change =
  /** The condition of an `if`, a loop or a `? :` always holds, or never. */
  | { readonly condition: 'always' | 'never'; readonly at?: number }
  /** Of the operands of `operator` only one is left. */
  | { readonly only: 'left' | 'right'; readonly of: string; readonly at?: number }
  /** An operator, the name of a called method, or a literal becomes another one. */
  | { readonly replace: string; readonly by: string; readonly at?: number }
  /**
   * The statement that calls `call`, or assigns to a variable or property of that name, is left
   * out.
   */
  | { readonly without: string; readonly at?: number }
  /** The property of an object literal gets this value. */
  | { readonly property: string; readonly is: string; readonly at?: number }
  /** The function begins with this statement. */
  | { readonly first: string }
  /** The function does nothing but return this value. */
  | { readonly returns: string };

interface Node {
  readonly type: string;
  readonly start: number;
  readonly end: number;
  readonly [property: string]: unknown;
}

interface Replacement {
  readonly start: number;
  readonly end: number;
  readonly text: string;
}

/** Functions, methods and function-valued constants of one source, by name. */
export type FunctionIndex = ReadonlyMap<string, readonly Node[]>;

/** @throws when `source` does not parse */
export function functionsOf(source: string): FunctionIndex {
  const { program, errors } = parseSync('source.ts', source);
  if (errors.length > 0) throw new Error(`the source does not parse: ${errors[0]?.message}`);
  const index = new Map<string, Node[]>();
  for (const node of nodesIn(program as unknown as Node)) {
    const isDeclaration = node.type === 'FunctionDeclaration';
    const value = isDeclaration ? node : (node.init ?? node.value);
    const name = nameOf(node.id ?? node.key);
    if (name === undefined || !isNode(value) || !/Function/.test(value.type)) continue;
    index.set(name, [...(index.get(name) ?? []), value]);
  }
  return index;
}

/**
 * `source` with one change in its function `name`.
 *
 * @throws when there is no such function, more than one, or no such place in it
 */
export function changed(source: string, name: string, change: Change): string {
  const [found, ...others] = functionsOf(source).get(name) ?? [];
  if (found === undefined) throw new Error(`there is no function ${name}`);
  if (others.length > 0) throw new Error(`there are several functions ${name}`);
  const { start, end, text } = replacementIn(found, source, change);
  return source.slice(0, start) + text + source.slice(end);
}

function replacementIn(found: Node, source: string, change: Change): Replacement {
  const { body } = found;
  if (!isNode(body)) throw new Error('the function has no body');
  if ('returns' in change) {
    const text = body.type === 'BlockStatement' ? `{ return ${change.returns}; }` : change.returns;
    return { start: body.start, end: body.end, text };
  }
  if ('first' in change) return { start: body.start + 1, end: body.start + 1, text: change.first };
  const places = nodesIn(body).flatMap((node) => replacementAt(node, source, change) ?? []);
  const place = places[(change.at ?? 1) - 1];
  if (place !== undefined) return place;
  throw new Error(`the function has ${places.length} places for ${JSON.stringify(change)}`);
}

/** What `change` does at `node`, if that is a place of its kind. */
function replacementAt(
  node: Node,
  source: string,
  change: Exclude<Change, { readonly returns: string } | { readonly first: string }>,
): Replacement | undefined {
  const instead = ({ start, end }: Node, text: string): Replacement => ({ start, end, text });
  if ('condition' in change) {
    return isNode(node.test) ? instead(node.test, `${change.condition === 'always'}`) : undefined;
  }
  if ('only' in change) {
    const operand = node[change.only];
    if (node.operator !== change.of || !isNode(operand)) return undefined;
    return instead(node, `(${source.slice(operand.start, operand.end)})`);
  }
  if ('without' in change) {
    const { expression } = node;
    if (node.type !== 'ExpressionStatement' || !isNode(expression)) return undefined;
    return targetOf(expression) === change.without ? instead(node, ';') : undefined;
  }
  if ('property' in change) {
    const { key, value } = node;
    if (node.type !== 'Property' || nameOf(key) !== change.property) return undefined;
    return isNode(value) ? instead(node, `${change.property}: ${change.is}`) : undefined;
  }
  const { left, right, property } = node;
  if (node.operator === change.replace && isNode(left) && isNode(right)) {
    const between = source.slice(left.end, right.start).replace(change.replace, change.by);
    return { start: left.end, end: right.start, text: between };
  }
  if (isNode(property) && nameOf(property) === change.replace) return instead(property, change.by);
  return node.type === 'Literal' && node.raw === change.replace
    ? instead(node, change.by)
    : undefined;
}

/** What a statement is about: the last name of what it calls or assigns to. */
function targetOf(expression: Node): string | undefined {
  const inner = expression.type === 'AwaitExpression' ? expression.argument : expression;
  if (!isNode(inner)) return undefined;
  const target = inner.type === 'CallExpression' ? inner.callee : inner.left;
  return isNode(target) ? nameOf(target.property ?? target) : undefined;
}

function nameOf(node: unknown): string | undefined {
  return isNode(node) && typeof node.name === 'string' ? node.name : undefined;
}

/** `root` and all nodes below it, in the order of the text. */
function nodesIn(root: Node): Node[] {
  const found: Node[] = [];
  const waiting = [root];
  for (let node = waiting.pop(); node !== undefined; node = waiting.pop()) {
    found.push(node);
    waiting.push(...Object.values(node).flat().filter(isNode));
  }
  return found.sort((a, b) => a.start - b.start || b.end - a.end);
}

function isNode(value: unknown): value is Node {
  return typeof value === 'object' && value !== null && 'type' in value && 'start' in value;
}
