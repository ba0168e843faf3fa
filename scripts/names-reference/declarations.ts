// Finds the declaration behind a name, in the `.d.ts` files that the compiler has written.

import { readFileSync } from 'node:fs';
import path from 'node:path';
import { type Comment, type Node, parseSync, type Statement } from 'oxc-parser';

/** One name of one file. */
export interface Declared {
  readonly module: Module;
  readonly name: string;
  /** Several for overloads, and for a value and a type of the same name. */
  readonly statements: readonly Statement[];
}

/** A name that a file exports. */
export interface Exported {
  readonly name: string;
  readonly declared: Declared;
  /** The comment at the export, which may be the declaration itself. It may deprecate the name. */
  readonly comment: string | undefined;
}

/** A name of another file, or with the same `file`, another name of this one. */
interface Pointer {
  readonly file: string;
  readonly name: string;
  readonly comment?: string | undefined;
}

export interface Module {
  readonly file: string;
  readonly text: string;
  readonly comments: readonly Comment[];
  readonly declared: Map<string, Declared>;
  readonly imports: Map<string, Pointer>;
  readonly exports: Map<string, Pointer>;
  /** The files of `export * from`. */
  readonly wholeExports: string[];
}

const modules = new Map<string, Module>();

/** All that a file exports, also from other files. */
export function exportsOf(file: string): readonly Exported[] {
  const { exports, wholeExports } = moduleOf(file);
  const own = [...exports].flatMap(([name, pointer]) => {
    const declared = follow(file, pointer);
    return declared === undefined ? [] : [{ name, declared, comment: pointer.comment }];
  });
  return [...own, ...wholeExports.flatMap(exportsOf).filter(({ name }) => !exports.has(name))];
}

/** What a name means in a module; undefined for one of the language or of another package. */
export function lookUp(module: Module, name: string): Declared | undefined {
  const pointer = module.imports.get(name);
  return module.declared.get(name) ?? (pointer && follow(module.file, pointer));
}

/** The declaration that a path and a name lead to, as in `import('./node.ts').NodeStatus`. */
export function lookUpIn(module: Module, specifier: string, name: string): Declared | undefined {
  const file = fileOf(module.file, specifier);
  return file === undefined ? undefined : follow(module.file, { file, name });
}

/** The documenting comment that stands directly before a node, without its delimiters. */
export function commentBefore({ comments, text }: Module, node: Node): string | undefined {
  const comment = comments.findLast(({ end }) => end <= node.start);
  if (comment === undefined || text.slice(comment.end, node.start).trim() !== '') return undefined;
  if (comment.type !== 'Block' || !comment.value.startsWith('*')) return undefined;
  return comment.value.replaceAll(/^ *\* ?/gm, '').trim();
}

/** The declaration itself, without `export`. */
export function declarationOf(statement: Statement): Node {
  const isExport = statement.type === 'ExportNamedDeclaration';
  return (isExport ? statement.declaration : undefined) ?? statement;
}

function follow(from: string, { file, name }: Pointer): Declared | undefined {
  const module = moduleOf(file);
  if (file === from) return lookUp(module, name);
  const pointer = module.exports.get(name);
  if (pointer !== undefined) return follow(file, pointer);
  return module.wholeExports
    .map((other) => follow(file, { file: other, name }))
    .find((declared) => declared !== undefined);
}

function moduleOf(file: string): Module {
  const known = modules.get(file);
  if (known !== undefined) return known;
  const text = readFileSync(file, 'utf8');
  const { program, comments, errors } = parseSync(file, text);
  if (errors.length > 0) throw new Error(`${file} cannot be parsed: ${errors[0]?.message}`);
  const module: Module = {
    file,
    text,
    comments,
    declared: new Map(),
    imports: new Map(),
    exports: new Map(),
    wholeExports: [],
  };
  for (const statement of program.body) {
    noteImportsAndExports(module, statement);
    noteDeclaration(module, statement);
  }
  modules.set(file, module);
  return module;
}

function noteImportsAndExports(module: Module, statement: Statement): void {
  const source = 'source' in statement ? statement.source : null;
  const file = source === null ? module.file : fileOf(module.file, source.value);
  if (file === undefined) return;
  if (statement.type === 'ExportAllDeclaration') module.wholeExports.push(file);
  if (statement.type === 'ImportDeclaration') {
    for (const specifier of statement.specifiers) {
      if (specifier.type !== 'ImportSpecifier') continue;
      module.imports.set(specifier.local.name, { file, name: nameOf(specifier.imported) });
    }
  }
  if (statement.type === 'ExportNamedDeclaration') {
    for (const specifier of statement.specifiers) {
      const comment = commentBefore(module, specifier) ?? commentBefore(module, statement);
      const pointer = { file, name: nameOf(specifier.local), comment };
      module.exports.set(nameOf(specifier.exported), pointer);
    }
  }
}

function noteDeclaration(module: Module, statement: Statement): void {
  const declaration = declarationOf(statement);
  const [named] =
    declaration.type === 'VariableDeclaration' ? declaration.declarations : [declaration];
  if (named === undefined || !('id' in named) || named.id?.type !== 'Identifier') return;
  const { name } = named.id;
  const earlier = module.declared.get(name)?.statements ?? [];
  module.declared.set(name, { module, name, statements: [...earlier, statement] });
  if (declaration !== statement && !module.exports.has(name)) {
    const comment = commentBefore(module, statement);
    module.exports.set(name, { file: module.file, name, comment });
  }
}

/** The file of declarations that an import means; undefined for another package. */
function fileOf(from: string, specifier: string): string | undefined {
  if (!specifier.startsWith('.')) return undefined;
  return path.resolve(path.dirname(from), specifier.replace(/\.[jt]s$/, '.d.ts'));
}

function nameOf(name: { readonly name: string } | { readonly value: string }): string {
  return 'name' in name ? name.name : name.value;
}
