// Makes the JavaScript of the package from the compiler's modules. Node.js needs far longer to find
// and link a module than to read its code, so the modules of a folder that are always loaded
// together are joined into one file, `joined.js`, in that folder. Every other module keeps its own
// file. No module is in two files, so a process has each module once.

import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { rollup } from 'rollup';
import { compacted } from './compact-module.mjs';

/**
 * Connect has Protobuf as a peer dependency, so an installer may put it beside an application's
 * older Protobuf. Its copy imports ours. It stays among the dependencies, so that an audit sees it.
 * The other package is used by the client, which pages load without a bundler or an import map.
 */
const includedPackage = /^@connectrpc\/|^@exodus\/bytes\//;
const bytesFolder = new URL('../node_modules/@exodus/bytes/', import.meta.url);
/** The copy of that one is in a folder that pages load anyway. */
const bytesFile = 'base/exodus-bytes.js';
/** Where Connect's code and the licences go. */
const packagesFolder = 'packages/';

/** The modules of Node.js that edge runtimes offer too. */
const ofEdgeRuntimes = /^node:(?:assert|async_hooks|buffer|events|util)\b/;

/**
 * Of these, a bundler can take a part that needs less than the module's imports do, but only if the
 * module has a file of its own. `test/package/package.test.ts` bundles each such export.
 */
const partlyPortable = [
  'node/replica/snapshots/stored.js',
  'services/commands/operations.js',
  'services/commands/schema.js',
  'services/service/formats.js',
  'services/service/message-addresses.js',
  'services/service/versions.js',
  'sqlite/driver/calls.js',
  'sqlite/driver/driver.js',
  'sqlite/numbered-parameters.js',
];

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
  const bundle = await rollup({
    input: Object.fromEntries(entries.map((file) => [file, path.join(from, file)])),
    external: (id) => !id.startsWith('.') && !path.isAbsolute(id) && !includedPackage.test(id),
    preserveEntrySignatures: 'strict',
    plugins: [
      {
        name: 'modules',
        resolveId: (id) => (includedPackage.test(id) ? fileURLToPath(includedUrlOf(id)) : null),
        load: (id) => ({
          code: readFileSync(id, 'utf8').replace(/\/\/# sourceMappingURL=\S+$/, ''),
          map: existsSync(`${id}.map`) ? readFileSync(`${id}.map`, 'utf8') : { mappings: '' },
          // Our code runs whole, as in the tests. Of a package, only what it uses is taken.
          moduleSideEffects: isOwn(id) && 'no-treeshake',
        }),
        transform(text, id) {
          // The headers of copied and generated code may name its source.
          if (!isOwn(id) || /\/devalue\/|generated/.test(nameOf(id))) return null;
          const { code, mappings } = compacted(text, `src/${nameOf(id).replace(/\.js$/, '.ts')}`);
          // Rollup takes decoded mappings too, although its types do not say so.
          return {
            code,
            map: /** @type {{ mappings: '' }} */ (/** @type {unknown} */ ({ mappings, names: [] })),
          };
        },
      },
    ],
    onwarn({ code, message }) {
      // A file of types alone is empty, and the compiler's helpers read `this` to find themselves.
      const harmless = ['EMPTY_BUNDLE', 'THIS_IS_UNDEFINED'];
      if (!harmless.includes(code ?? '')) throw new Error(message);
    },
  });
  /** @type {Map<string, string> | undefined} */
  let files;
  const { output } = await bundle.generate({
    dir: path.dirname(from),
    sourcemap: 'hidden',
    // The package has the sources as files, which editors need too.
    sourcemapExcludeSources: true,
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
  /** @type {Map<string, string>} */
  const texts = new Map();
  // Connect has the Apache License, but no file with its text. This package has it unchanged.
  const licence = new URL('../node_modules/@opentelemetry/api/LICENSE', import.meta.url);
  texts.set(`${packagesFolder}LICENSE`, readFileSync(licence, 'utf8'));
  const bytesLicence = readFileSync(new URL('LICENSE', bytesFolder), 'utf8');
  texts.set(`${packagesFolder}LICENSE-exodus-bytes`, bytesLicence);
  for (const { fileName, code, map } of chunks) {
    const hasMap = map !== null && map.sources.length > 0 && !fileName.startsWith(packagesFolder);
    const link = hasMap ? `//# sourceMappingURL=${path.posix.basename(fileName)}.map\n` : '';
    texts.set(fileName, withOriginalNames(code) + link);
    if (hasMap) texts.set(`${fileName}.map`, map.toString());
  }
  return texts;
}

/**
 * The client's package is taken as browsers get it, because that build runs on Node.js too.
 *
 * @param {string} id
 */
function includedUrlOf(id) {
  if (!id.startsWith('@exodus/bytes/')) return import.meta.resolve(id);
  const { exports } = /** @type {{ exports: Record<string, { browser: string }> }} */ (
    JSON.parse(readFileSync(new URL('package.json', bytesFolder), 'utf8'))
  );
  return new URL(`${exports[id.replace('@exodus/bytes', '.')]?.browser}`, bytesFolder);
}

/**
 * @typedef {object} Module
 * @property {readonly string[]} imports without the dynamic ones
 * @property {number} needs by its own imports: 0 a browser, 1 an edge runtime, 2 Node.js
 * @property {boolean} keepsPath it is an entry, partly portable, or finds files from its own path
 * @property {boolean} isLoadedOnDemand
 */

/**
 * @param {Parameters<import('rollup').GetManualChunk>[1]} graph
 * @param {(id: string) => string} nameOf
 * @returns {Map<string, Module>}
 */
function modulesOf({ getModuleIds, getModuleInfo }, nameOf) {
  const own = [...getModuleIds()].filter((id) => getModuleInfo(id)?.isExternal === false).sort();
  return new Map(
    own.map((id) => {
      const { importedIds = [], dynamicImporters = [], isEntry, code } = getModuleInfo(id) ?? {};
      const imports = importedIds.filter((each) => path.isAbsolute(each)).map(nameOf);
      const builtIns = importedIds.filter((each) => each.startsWith('node:'));
      const needs = Math.max(0, ...builtIns.map((each) => (ofEdgeRuntimes.test(each) ? 1 : 2)));
      const keepsPath =
        isEntry === true ||
        partlyPortable.includes(nameOf(id)) ||
        code?.includes('import.meta') === true;
      return [
        nameOf(id),
        { imports, needs, keepsPath, isLoadedOnDemand: dynamicImporters.length > 0 },
      ];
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
    // A bundler keeps the imports of a whole file, so what runs without Node.js stays apart.
    const needs = Math.max(...Array.from(reachOf([name]), (each) => modules.get(each)?.needs ?? 0));
    const key = `${folderOf(name)} ${needs} ${users.map(Number).join('')}`;
    groups.set(key, [...(groups.get(key) ?? []), name]);
  }
  const fileOf = (/** @type {string} */ name) =>
    name.startsWith(`${packagesFolder}@exodus/`) ? bytesFile : name;
  const files = new Map([...modules.keys()].map((name) => [name, fileOf(name)]));
  /** @type {Map<string, number>} */
  const counts = new Map();
  for (const group of [...groups.values()].sort((one, other) => other.length - one.length)) {
    if (group.length === 1) break;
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
