// Writes one declaration as Markdown: its comment, its signature, and its members with theirs.

import { type Node, type Statement, visitorKeys } from 'oxc-parser';
import { blocksOf, fenced } from './comments.ts';
import {
  commentBefore,
  type Declared,
  declarationOf,
  lookUp,
  lookUpIn,
  type Module,
} from './declarations.ts';

/** A longer signature of a member gets a block of its own. */
const inlineLengthMax = 160;

/** A declaration whose comment has this link leaves the comments of its members to that page. */
const optionsLink = '[the table of options](docs/reference/options.md';

const kinds: Readonly<Record<string, string>> = {
  ClassDeclaration: 'class',
  TSDeclareFunction: 'function',
  TSInterfaceDeclaration: 'interface',
  TSTypeAliasDeclaration: 'type',
  VariableDeclaration: 'constant',
};

/** The word for what is declared, such as `function`. */
export function kindOf({ name, statements: [first] }: Declared): string {
  const kind = first && kinds[declarationOf(first).type];
  if (kind === undefined) throw new Error(`the reference does not know the kind of ${name}`);
  return kind;
}

/** The blocks of Markdown that describe a declaration, which is exported as `name`. */
export function describe(declared: Declared, name: string): readonly string[] {
  const { module, statements } = declared;
  return statements.flatMap((statement) => {
    const signature = signatureOf(module, statement).replace(declared.name, name);
    // The type that goes with a renamed constructor says nothing.
    if (signature === `type ${name} = ${name}`) return [];
    const comment = commentBefore(module, statement);
    const isInTable = comment?.includes(optionsLink) === true;
    const members = publicMembers(statement).map((member) =>
      memberItem(module, member, isInTable ? undefined : commentBefore(module, member)),
    );
    return [
      // The heading has said as much.
      ...(signature === `interface ${name}` ? [] : [fenced(signature)]),
      ...blocksOf(comment),
      ...(members.length === 0 ? [] : [members.join('\n')]),
    ];
  });
}

/** The declarations of the package that this one names, except those marked `@internal`. */
export function usedBy(declared: Declared): readonly Declared[] {
  const { module, statements } = declared;
  const nodes = statements.flatMap(publicNodes);
  const parameters = nodes.flatMap((node) =>
    node.type === 'TSTypeParameter' ? node.name.name : [],
  );
  const used = nodes.flatMap((node) => {
    if (node.type === 'TSImportType' && node.qualifier?.type === 'Identifier')
      return lookUpIn(module, node.source.value, node.qualifier.name) ?? [];
    const name = nameUsedAt(node);
    if (name?.type !== 'Identifier' || parameters.includes(name.name)) return [];
    return lookUp(module, name.name) ?? [];
  });
  return [...new Set(used)].filter((other) => other !== declared && !isInternal(other));
}

/** The compiler needs such a type, but its contents are no promise to users. */
function isInternal({ module, statements }: Declared): boolean {
  return statements.some((each) => commentBefore(module, each)?.includes('@internal'));
}

function nameUsedAt(node: Node): Node | null {
  switch (node.type) {
    case 'TSTypeReference':
      return node.typeName;
    case 'TSTypeQuery':
      return node.exprName;
    case 'TSInterfaceHeritage':
    case 'TSClassImplements':
      return node.expression;
    case 'ClassDeclaration':
      return node.superClass;
    default:
      return null;
  }
}

/** A node and all below it, except the members that are not for users. */
function publicNodes(node: Node): readonly Node[] {
  if (isPrivate(node)) return [];
  const children = (visitorKeys[node.type] ?? []).flatMap(
    (key) => (Reflect.get(node, key) as Node | Node[] | null) ?? [],
  );
  return [node, ...children.flatMap(publicNodes)];
}

/** The package's own members begin with `_` or `#`, or have one of its symbols for a name. */
function isPrivate(node: Node): boolean {
  if (!('key' in node) || node.type === 'TSMappedType') return false;
  if (node.key.type === 'PrivateIdentifier') return true;
  if (node.key.type !== 'Identifier') return false;
  return node.key.name.startsWith('_') || ('computed' in node && node.computed);
}

function bodyOf(statement: Statement): (Node & { readonly body: readonly Node[] }) | undefined {
  const node = declarationOf(statement);
  const hasBody = node.type === 'TSInterfaceDeclaration' || node.type === 'ClassDeclaration';
  return hasBody ? node.body : undefined;
}

function publicMembers(statement: Statement): readonly Node[] {
  return bodyOf(statement)?.body.filter((member) => !isPrivate(member)) ?? [];
}

/** The text of a declaration, up to its members if it has some. */
function signatureOf({ text }: Module, statement: Statement): string {
  const { start, end } = declarationOf(statement);
  return tidied(text.slice(start, bodyOf(statement)?.start ?? end));
}

function memberItem(module: Module, member: Node, comment: string | undefined): string {
  // The compiler indents all lines of a member but its first, whose spaces are not a part of it.
  const code = tidied(module.text.slice(member.start, member.end).replaceAll('\n    ', '\n'));
  const line = code.replaceAll(/;\n *\}/g, ' }').replaceAll(/\n */g, ' ');
  const isInline = line.length <= inlineLengthMax && !/`|\/\*/.test(line);
  const [first, ...rest] = blocksOf(comment);
  const isProse = first !== undefined && !first.startsWith('- ');
  const signature = isInline ? `\`${line}\`` : fenced(code);
  const blocks =
    isInline && isProse
      ? [`${signature}\\\n${first}`, ...rest]
      : [signature, ...(first === undefined ? [] : [first]), ...rest];
  return `- ${blocks.join('\n\n').replaceAll(/\n(?=.)/g, '\n  ')}`;
}

/** Leaves out the words that tell a reader nothing. */
function tidied(code: string): string {
  return code
    .replace(/^declare /, '')
    .replaceAll(/\bimport\("[^"]+"\)\./g, '')
    .replaceAll(/\breadonly (?=[\w$'"]+\??:)/g, '')
    .replaceAll(/ +$/gm, '')
    .replace(/;$/, '');
}
