// Checks that each piece of a node's state is written only by its owner (ARCHITECTURE.md,
// "Owners"). The compiler cannot tell, because it lets a `readonly` view be passed where the
// mutable type is expected.

import path from 'node:path';
import process from 'node:process';
import { type Node, SyntaxKind } from 'typescript/ast';
import * as is from 'typescript/ast/is';
import { API, type Checker, type NodeHandle } from 'typescript/sync';

/** The methods that change a map, a set or an array. */
const mutators: ReadonlySet<string> = new Set(
  'add set delete clear push pop shift unshift splice sort reverse fill'.split(' '),
);
/** How often a name is followed to the expression that it stands for. */
const aliasDepthMax = 4;
/** The folders beside `node` that get its contexts. They are checked as if they were layers. */
const attachedFolder = /^\.\.\/(?=node-|whole-node)/;

/**
 * Lists the writes to the state of another part.
 *
 * @param folder has the layers and the wiring
 * @param top the project that imports all that is checked
 */
export function foreignWrites(folder: string, top: string = folder): string[] {
  const api = new API({ cwd: folder });
  try {
    const configFile = path.join(top, 'tsconfig.json');
    const project = api
      .createSnapshot({ openProjects: [configFile] })
      .getConfiguredProject(configFile);
    if (project === undefined) throw new Error(`${configFile} is not a project`);
    const { program, checker } = project;
    const inside = (file: string): string =>
      path.relative(folder, file).replaceAll(path.sep, '/').replace(attachedFolder, '');
    const found: string[] = [];
    for (const fileName of program.getSourceFileNames()) {
      const file = inside(fileName);
      const source = file.startsWith('..') ? undefined : program.getSourceFile(fileName);
      source?.forEachChild(function visit(node): undefined {
        const field = writtenField(checker, node);
        const home = field && inside(field.getSourceFile().fileName);
        if (field !== undefined && home !== undefined && home !== file && holdsState(home)) {
          const owner = taggedOwner(field) ?? partOf(home);
          if (!`${partOf(file)}/`.startsWith(`${owner}/`)) {
            const { line } = source.getLineAndCharacterOfPosition(node.getStart());
            const text = node.getText().split('\n')[0];
            found.push(`${file}:${line + 1}: ${owner} owns what this writes: ${text}`);
          }
        }
        node.forEachChild(visit);
      });
    }
    return found;
  } finally {
    api.close();
  }
}

/** Other types, such as a caller's wait, describe one request and are passed on with it. */
function holdsState(file: string): boolean {
  return !file.startsWith('..') && /(?:^|\/)(?:state|context|peers|genesis-record)[/.]/.test(file);
}

/**
 * For example, `replica/apply` for both `replica/apply/applier.ts` and `replica/state/apply.ts`.
 * Each folder in `services` is a part of its own.
 */
function partOf(file: string): string {
  const names = file.replace(/\.ts$/, '').replace('/state/', '/').split('/');
  if (names.length === 1) return 'wiring';
  if (names[0] === 'peers') return 'peers';
  return names.slice(0, names[1] === 'services' ? 3 : 2).join('/');
}

/**
 * An owner that the path does not tell is named with `@owner`: on the field, on its type, or at the
 * head of its file.
 */
function taggedOwner(field: Node): string | undefined {
  const { text } = field.getSourceFile();
  for (let node: Node | undefined = field; node !== undefined; node = node.parent) {
    const owner = /@owner ([\w/-]+)/.exec(text.slice(node.pos, node.getStart()))?.[1];
    if (owner !== undefined) return owner;
  }
  return undefined;
}

/** The declaration of the field that `node` assigns, or whose collection it changes. */
function writtenField(checker: Checker, node: Node): Node | undefined {
  const target = assignedBy(node);
  if (target !== undefined) return is.isIdentifier(target) ? undefined : fieldOf(checker, target);
  if (!is.isCallExpression(node) || !is.isPropertyAccessExpression(node.expression))
    return undefined;
  const { name, expression } = node.expression;
  if (!mutators.has(name.text)) return undefined;
  const isBuiltIn = /lib\.[\w.]+\.d\.ts$/.test(declarationOf(checker, name)?.path ?? '');
  return isBuiltIn ? fieldOf(checker, expression) : undefined;
}

function assignedBy(node: Node): Node | undefined {
  if (is.isDeleteExpression(node)) return node.expression;
  if (is.isPrefixUnaryExpression(node) || is.isPostfixUnaryExpression(node)) {
    const isStep = [SyntaxKind.PlusPlusToken, SyntaxKind.MinusMinusToken].includes(node.operator);
    return isStep ? node.operand : undefined;
  }
  if (!is.isBinaryExpression(node)) return undefined;
  const { kind } = node.operatorToken;
  const isAssignment = kind >= SyntaxKind.FirstAssignment && kind <= SyntaxKind.LastAssignment;
  return isAssignment ? node.left : undefined;
}

/** The declaration of the field that an expression refers to, also through a local name. */
function fieldOf(checker: Checker, expression: Node, depth = 0): Node | undefined {
  if (is.isElementAccessExpression(expression))
    return fieldOf(checker, expression.expression, depth);
  if (is.isPropertyAccessExpression(expression))
    return declarationOf(checker, expression.name)?.resolve();
  if (!is.isIdentifier(expression) || depth === aliasDepthMax) return undefined;
  const local = declarationOf(checker, expression)?.resolve();
  if (local === undefined) return undefined;
  if (is.isVariableDeclaration(local))
    return local.initializer && fieldOf(checker, local.initializer, depth + 1);
  if (!is.isBindingElement(local)) return undefined;
  const type = checker.getTypeAtLocation(local.parent);
  const name = (local.propertyName ?? local.name)?.getText() ?? '';
  return type && checker.getPropertyOfType(type, name)?.declarations[0]?.resolve();
}

function declarationOf(checker: Checker, name: Node): NodeHandle | undefined {
  return checker.getSymbolAtLocation(name)?.declarations[0];
}

if (import.meta.main) {
  const src = path.resolve(import.meta.dirname, '../src');
  const found = foreignWrites(path.join(src, 'node'), path.join(src, 'whole-node'));
  for (const line of found) console.error(line);
  process.exitCode = found.length === 0 ? 0 : 1;
}
