// Makes the JavaScript of the package from the compiler's modules. Node.js needs far longer to find
// and link a module than to read its code, so the modules of a folder that are always loaded
// together are joined into one file, `joined.js`, in that folder. Every other module keeps its own
// file. No code is copied, so a process has each module once.

import { readFileSync } from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { rollup } from 'rollup';

/** Fewer modules than this are not worth the loss of their names in a stack trace. */
const joinedMin = 4;

/**
 * Every node loads protobuf, whose 66 modules would be a sixth of its start. Connect must use the
 * same copy. Both stay among the dependencies, so that an audit of an application sees them.
 */
const includedPackage = /^@(?:bufbuild|connectrpc)\//;
/** Where their code and its licences go. */
const packagesFolder = 'packages/';

/**
 * @param {string} from the folder with the compiled modules
 * @param {readonly string[]} entries those that are loaded by their paths
 * @returns {Promise<Map<string, string>>} the text of each file, by its path
 */
export async function joinedModules(from, entries) {
  const isOwn = (/** @type {string} */ id) => id.startsWith(from);
  const nameOf = (/** @type {string} */ id) =>
    (isOwn(id)
      ? path.relative(from, id)
      : id.replace(/.*node_modules./, packagesFolder)
    ).replaceAll(path.sep, '/');
  /** @type {Set<string>} */
  const notices = new Set();
  const bundle = await rollup({
    input: Object.fromEntries(entries.map((file) => [file, path.join(from, file)])),
    external: (id) => !id.startsWith('.') && !path.isAbsolute(id) && !includedPackage.test(id),
    preserveEntrySignatures: 'strict',
    plugins: [
      {
        name: 'modules',
        resolveId: (id) =>
          includedPackage.test(id) ? fileURLToPath(import.meta.resolve(id)) : null,
        load(id) {
          const text = readFileSync(id, 'utf8');
          // Our own code runs whole, as in the tests. Of a package, only what it uses is taken.
          if (isOwn(id))
            return { code: withSourceName(text, nameOf(id)), moduleSideEffects: 'no-treeshake' };
          notices.add(/^\/\/ Copyright.*\n(?:\/\/.*\n)*/.exec(text)?.[0] ?? '');
          return { code: withSourceName(text, nameOf(id)), moduleSideEffects: false };
        },
      },
    ],
    onwarn({ code, message }) {
      // A file of types alone is empty, and the compiler's helpers read `this` to find themselves.
      // Protobuf has modules that import each other, but they are joined into one file.
      const harmless = ['EMPTY_BUNDLE', 'THIS_IS_UNDEFINED', 'CIRCULAR_DEPENDENCY'];
      if (!harmless.includes(code ?? '')) throw new Error(message);
    },
  });
  /** @type {Map<string, string> | undefined} */
  let files;
  const { output } = await bundle.generate({
    entryFileNames: '[name]',
    chunkFileNames: '[name]',
    hoistTransitiveImports: false,
    minifyInternalExports: false,
    generatedCode: 'es2015',
    manualChunks(id, graph) {
      files ??= filesOf(modulesOf(graph, nameOf));
      return files.get(nameOf(id));
    },
  });
  const chunks = output.filter((each) => each.type === 'chunk');
  // Those packages have the Apache License, but no file with its text. This one has it unchanged.
  const licence = readFileSync(
    new URL('../node_modules/@opentelemetry/api/LICENSE', import.meta.url),
    'utf8',
  );
  return new Map(chunks.map(({ fileName, code }) => [fileName, withOriginalNames(code)])).set(
    `${packagesFolder}LICENSE`,
    [...[...notices].sort(), licence].join('\n'),
  );
}

/**
 * @typedef {object} Module
 * @property {readonly string[]} imports without the dynamic ones
 * @property {boolean} keepsPath it is an entry, or finds other files from its own path
 * @property {boolean} isLoadedOnDemand
 */

/**
 * @param {import('rollup').ManualChunkMeta} graph
 * @param {(id: string) => string} nameOf
 * @returns {Map<string, Module>}
 */
function modulesOf({ getModuleIds, getModuleInfo }, nameOf) {
  const own = [...getModuleIds()].filter((id) => getModuleInfo(id)?.isExternal === false).sort();
  return new Map(
    own.map((id) => {
      const { importedIds = [], dynamicImporters = [], isEntry, code } = getModuleInfo(id) ?? {};
      const imports = importedIds.filter((each) => path.isAbsolute(each)).map(nameOf);
      const keepsPath = isEntry === true || code?.includes('import.meta') === true;
      return [nameOf(id), { imports, keepsPath, isLoadedOnDemand: dynamicImporters.length > 0 }];
    }),
  );
}

/**
 * The file of each module. Modules are joined only if the same entries and dynamic imports lead to
 * them. So no file makes a process load what it does not need, and no two files import each other.
 *
 * @param {Map<string, Module>} modules
 * @returns {Map<string, string>}
 */
function filesOf(modules) {
  const reachOf = (/** @type {readonly string[]} */ roots) => {
    const reached = new Set(roots);
    for (const name of reached)
      for (const each of modules.get(name)?.imports ?? []) reached.add(each);
    return reached;
  };
  // A page should get only the parts of the client that it uses, and bundlers leave out whole
  // files. The recipes come all together.
  const ofClient = reachOf(['client/index.js', 'client/with-recipes.js']);
  // Every node loads these, so it does not matter what else needs them later.
  const ofNode = reachOf(['index.js']);
  const roots = [...modules]
    .filter(([, { keepsPath, isLoadedOnDemand }]) => keepsPath || isLoadedOnDemand)
    .map(([name, { keepsPath }]) => ({ keepsPath, reached: reachOf([name]) }));
  /** @type {Map<string, string[]>} */
  const groups = new Map();
  for (const [name, { keepsPath }] of modules) {
    if (keepsPath || (ofClient.has(name) && !name.startsWith('recipes/'))) continue;
    const users = roots.map(
      (root) => root.reached.has(name) && (root.keepsPath || !ofNode.has(name)),
    );
    const key = `${folderOf(name)} ${users.map(Number).join('')}`;
    groups.set(key, [...(groups.get(key) ?? []), name]);
  }
  const files = new Map([...modules.keys()].map((name) => [name, name]));
  /** @type {Map<string, number>} */
  const counts = new Map();
  for (const group of [...groups.values()].sort((one, other) => other.length - one.length)) {
    if (group.length < joinedMin) break;
    const folder = commonFolderOf(group);
    const count = (counts.get(folder) ?? 0) + 1;
    counts.set(folder, count);
    const file = path.posix.join(folder, count === 1 ? 'joined.js' : `joined-${count}.js`);
    for (const name of group) files.set(name, file);
  }
  return files;
}

/**
 * The folder of `src`, or the layer of the node. Imports between these point one way.
 *
 * @param {string} name
 */
function folderOf(name) {
  return /^(?:node\/[\w-]+\/|[\w-]+\/)?/.exec(name)?.[0];
}

/** @param {readonly string[]} names */
function commonFolderOf(names) {
  let folder = path.posix.dirname(names[0] ?? '');
  while (folder !== '.' && !names.every((name) => name.startsWith(`${folder}/`)))
    folder = path.posix.dirname(folder);
  return folder;
}

/**
 * Replaces the comment at the head of a module by the name of its source, which the reader of a
 * joined file needs.
 *
 * @param {string} text
 * @param {string} name
 */
function withSourceName(text, name) {
  // The headers of copied and generated code may name its source.
  if (name.includes('/devalue/') || name.includes('generated')) return text;
  const source = name.startsWith(packagesFolder) ? name : `src/${name.replace(/\.js$/, '.ts')}`;
  const head = /^(#!.*\n)?(?:\/\/.*\n)*((?:import .*;\n)*)/;
  return compacted(text).replace(head, `$1$2// ${source}\n`);
}

/**
 * V8 keeps the text of every module in the heap, with two bytes for each character if one needs
 * them. So this removes the comments, indents by tabs, and escapes what is not ASCII. The
 * compiler's `removeComments` would also remove the hints for bundlers, and the types' comments.
 *
 * @param {string} text
 */
export function compacted(text) {
  const undocumented = text.replaceAll(/^ *\/\*\*[\s\S]*?\*\/\n/gm, '');
  const code = undocumented.replaceAll(/^ *\/\/.*\n/gm, '');
  // The lines within a template must stay as they are.
  const hasLongTemplate = code.split('\n').some((line) => line.split('`').length % 2 === 0);
  const lines = hasLongTemplate
    ? undocumented
    : code.replaceAll(/^(?: {4})+/gm, ({ length }) => '\t'.repeat(length / 4));
  const hexOf = (/** @type {string} */ unit) => unit.charCodeAt(0).toString(16).padStart(4, '0');
  return lines.replaceAll(/[\x80-\uffff]/g, (unit) => `\\u${hexOf(unit)}`);
}

/**
 * Of two functions with one name in a file, Rollup gives one a number. A stack trace shows the
 * property `name`.
 *
 * @param {string} code
 */
function withOriginalNames(code) {
  const renamed = /^(?:async )?function\*? (([\w$]+)\$\w+)\(/gm;
  const lines = Array.from(
    code.matchAll(renamed),
    ([, name, original]) => `Object.defineProperty(${name}, 'name', { value: '${original}' });\n`,
  );
  return code + lines.join('');
}
