// Bundles a service's module with all that it imports, except Kommander, and refuses code that
// would behave differently in a bundle. The bundle's text does not depend on where the project is.

import { readFileSync } from 'node:fs';
import { dirname, relative, resolve, sep } from 'node:path';
import { must } from '../../base/assert.ts';
import type { Build } from '../builds/format.ts';
import { tokenHash } from '../formatting.ts';
import { exactHash, textHash } from '../hashes.ts';
import { type Built, type Esbuild, firstMessageOf, type PluginBuild } from './esbuild.ts';
import { noticesOf } from './notices.ts';
import { refusal, shown } from './refusal.ts';
import { type Service, versionsImport } from './services.ts';
import { placesOf } from './source-lines.ts';

/** The code of a service as it is now. */
export interface Bundle {
  /**
   * Where the code imports the SQL `schema` from a folder `NAME.versions`, this text has a
   * placeholder, which `withSchemas` replaces.
   */
  readonly text: string;
  /** The licences of the bundled packages, as a comment. */
  readonly licenceNotices: string;
  /** The folders `NAME.versions` that the code imports from, by their placeholders. */
  readonly folders: ReadonlyMap<string, string>;
  /** The `textHash` of each bundled file outside of packages, by its relative path. */
  readonly sources: Readonly<Record<string, string>>;
  /** The `tokenHash` of those that are scripts or JSON. */
  readonly tokenHashes: Readonly<Record<string, string>>;
  /** A hash of all bundled files, including those of packages. */
  readonly inputsHash: string;
  /** The modules outside of packages, as the comments in `text` name them. */
  readonly ownFiles: readonly string[];
  /**
   * Why the bundle would not do what its source does. It is not thrown here, because the folder may
   * have the very same code from before this check, which then stays.
   */
  readonly refusal: Error | undefined;
}

/** The modules of Node.js that only compute. The others depend on files, processes or networks. */
const pureModules = new Set([
  ...['assert', 'async_hooks', 'buffer', 'crypto', 'diagnostics_channel', 'events', 'path'],
  ...['perf_hooks', 'punycode', 'querystring', 'stream', 'string_decoder', 'url', 'util', 'zlib'],
]);

/** What esbuild would only warn of, but a frozen version must not do, by the id of the warning. */
const forbiddenConstructs: Readonly<Record<string, string>> = {
  'empty-import-meta': 'uses import.meta, which would point elsewhere',
  'unsupported-dynamic-import': 'imports a module whose name is computed',
  'unsupported-require-call': 'requires a module whose name is computed',
};

/**
 * More forbidden constructs, checked only in the application's own modules: esbuild does not warn
 * of packages.
 */
const forbiddenInOwnModules: Readonly<Record<string, string>> = {
  'direct-eval': 'calls eval, which would not find its variables in a bundle',
  'ignored-bare-import':
    'imports a module that a bundle would lack, because its package.json says that it has no side effects; list it there in "sideEffects"',
};

/**
 * esbuild renames classes and functions, and prefers the export condition `module`, which Node.js
 * does not know. These options make the bundle do what Node.js does with the source.
 */
const likeTheSource = { keepNames: true, conditions: ['module-sync'] };

const advice = "Move what the commands and queries do not need out of the service's modules";
const namespace = 'versions';

/** @throws INVALID_ARGUMENT */
export async function bundleOf(esbuild: Esbuild, service: Service): Promise<Bundle> {
  const base = dirname(service.module);
  const folders = new Map<string, string>();
  const built = await build(esbuild, service, { folders, options: likeTheSource });
  checkImports(service, built);
  const files = Object.keys(built.metafile.inputs).filter(
    (path) => path !== '<stdin>' && !path.startsWith(`${namespace}:`),
  );
  const hashes = files.map((path) => ({
    path: resolve(base, path),
    hash: textHash(readFileSync(resolve(base, path), 'utf8')),
    isOwn: !path.includes('node_modules/'),
  }));
  const sources = hashes.flatMap(({ path, hash, isOwn }) =>
    isOwn ? [[pathFrom(service.folder, path), hash] as const] : [],
  );
  sources.sort(([one], [other]) => (one < other ? -1 : 1));
  const tokenHashes = sources
    .filter(([path]) => /\.(?:[cm]?[jt]s|json)$/.test(path))
    .map(
      ([path]) => [path, tokenHash(readFileSync(resolve(service.folder, path), 'utf8'))] as const,
    );
  const { inputs } = must(Object.values(built.metafile.outputs)[0], 'a build has an output');
  const bundled = files.filter((path) => inputs[path]?.bytesInOutput);
  return {
    text: textOf(built),
    licenceNotices: noticesOf(base, bundled),
    refusal: refusalOf(service, built),
    folders,
    sources: Object.fromEntries(sources),
    tokenHashes: Object.fromEntries(tokenHashes),
    ownFiles: files.filter((path) => !path.includes('node_modules/')),
    inputsHash: exactHash([...new Set(hashes.map(({ hash }) => hash))].sort().join()),
  };
}

/** The bundle in the form that a node can load at any time, without a file. */
export async function scriptOf(
  esbuild: Esbuild,
  service: Service,
  { ownFiles, licenceNotices }: Bundle,
): Promise<Pick<Build, 'text' | 'places' | 'imports'>> {
  const asScript = { format: 'cjs', outfile: 'build.cjs', sourcemap: 'external' };
  const options = { ...likeTheSource, ...asScript, sourcesContent: false };
  const { outputFiles, metafile } = await build(esbuild, service, { folders: new Map(), options });
  const fileOf = (ending: string): string =>
    must(
      outputFiles.find(({ path }) => path.endsWith(ending)),
      'a build has its outputs',
    ).text;
  const text = withoutPackagePaths(fileOf('.cjs'), Object.keys(metafile.inputs));
  const imported = Object.values(metafile.outputs).flatMap((each) => each.imports);
  const imports = imported.flatMap(({ path }) => (/^kommander\b/.test(path) ? path : []));
  return {
    text: text + licenceNotices,
    places: placesOf(text, fileOf('.map'), ownFiles),
    imports: [...new Set(imports)].sort(),
  };
}

/**
 * The hash that the source would have as a numbered version. A version with this hash is unchanged.
 * Builds never get it, because their bundles behave differently.
 */
export async function earlierCodeHash(
  esbuild: Esbuild,
  service: Service,
): Promise<string | undefined> {
  // With its options, the source may not be bundled at all.
  const built = await build(esbuild, service, { folders: new Map(), options: {} }).catch(
    () => undefined,
  );
  return built && exactHash(await withoutLayout(esbuild, textOf(built)));
}

/**
 * The text to store, with the schemas in place of their placeholders. They are put in last, so that
 * a new migration does not change the hash of its service's code, or of one that imports it.
 */
export function withSchemas(
  bundle: Pick<Bundle, 'text' | 'folders'>,
  schemaIn: (folder: string) => string,
): string {
  let { text } = bundle;
  for (const [placeholder, folder] of bundle.folders)
    text = text.replace(JSON.stringify(placeholder), () => JSON.stringify(schemaIn(folder)));
  return text;
}

/** The same code, in a string that is equal for texts that differ only in comments and layout. */
export async function withoutLayout(esbuild: Esbuild, text: string): Promise<string> {
  const options = { minifyWhitespace: true, legalComments: 'none', logLevel: 'silent' };
  return (await esbuild.transform(text, options)).code;
}

/** A relative path with `/` on every platform, because it is written into committed files. */
export function pathFrom(folder: string, path: string): string {
  return relative(folder, path).replaceAll(sep, '/');
}

async function build(
  esbuild: Esbuild,
  service: Service,
  { folders, options }: { readonly folders: Map<string, string>; readonly options: object },
): Promise<Built> {
  const base = dirname(service.module);
  // A bundle does not include earlier versions: neither its own, nor those of a service to which it
  // sends messages.
  const setup = (plugin: PluginBuild): void => {
    plugin.onResolve({ filter: versionsImport }, ({ path, resolveDir }) => ({
      path: pathFrom(base, dirname(resolve(resolveDir, path))),
      namespace,
    }));
    plugin.onLoad({ filter: /./, namespace }, ({ path }) => {
      const placeholder = `the schema in ${path}`;
      folders.set(placeholder, resolve(base, path));
      const versions = "export { bundledVersions as versions } from 'kommander/frozen';";
      return { contents: `${versions} export const schema = ${JSON.stringify(placeholder)};` };
    });
  };
  const entry = JSON.stringify(`./${pathFrom(base, service.module)}`);
  try {
    return await esbuild.build({
      stdin: { contents: `export { ${service.name} as service } from ${entry};`, resolveDir: base },
      absWorkingDir: base,
      bundle: true,
      format: 'esm',
      platform: 'node',
      target: 'es2022',
      supported: { 'import-meta': false, 'top-level-await': false },
      external: ['kommander', 'kommander/*'],
      legalComments: 'eof',
      ...options,
      plugins: [{ name: namespace, setup }],
      logOverride: Object.fromEntries(Object.keys(forbiddenConstructs).map((id) => [id, 'error'])),
      logLevel: 'silent',
      metafile: true,
      write: false,
    });
  } catch (error) {
    const message = firstMessageOf(error);
    if (message === undefined) throw error;
    const { id, text, location } = message;
    const place = location ? `${shown(resolve(base, location.file))}:${location.line}` : 'it';
    const problem = forbiddenConstructs[id] ? ` ${forbiddenConstructs[id]}` : `: ${text}`;
    throw refusal(`"${service.name}" cannot be frozen: ${place}${problem}. ${advice}`);
  }
}

function refusalOf({ name, module }: Service, { warnings }: Built): Error | undefined {
  const { id = '', location } = warnings.find((each) => each.id in forbiddenInOwnModules) ?? {};
  if (!location) return undefined;
  const place = `${shown(resolve(dirname(module), location.file))}:${location.line}`;
  return refusal(`"${name}" cannot be frozen: ${place} ${forbiddenInOwnModules[id]}`);
}

function textOf(built: Built): string {
  const { text } = must(built.outputFiles[0], 'a build has an output');
  return headOf(built) + withoutPackagePaths(text, Object.keys(built.metafile.inputs));
}

/** Looks only at what is left after unused code was dropped. */
function checkImports(service: Service, { metafile, outputFiles }: Built): void {
  const output = must(Object.values(metafile.outputs)[0], 'a build has an output');
  const isAllowed = (path: string): boolean => {
    const [name = ''] = path.replace(/^node:/, '').split('/');
    return name === 'kommander' || pureModules.has(name);
  };
  const refused = output.imports.find(({ path }) => !isAllowed(path))?.path;
  if (refused !== undefined) {
    const importsRefused = (file: string): boolean =>
      Boolean(output.inputs[file]?.bytesInOutput) &&
      metafile.inputs[file]?.imports.some(({ path }) => path === refused) === true;
    const base = dirname(service.module);
    const files = importChain(metafile, importsRefused).map((file) => shown(resolve(base, file)));
    const [first = shown(service.module), ...others] = files;
    throw refusal(
      `"${service.name}" cannot be frozen: ${first} imports ${[...others, refused].join(', which imports ')}, and a frozen version must not depend on files, processes or the network. ${advice}`,
    );
  }
  // Loading an old version must not start the program.
  if (/\bopenNode\d*\(/.test(outputFiles[0]?.text ?? ''))
    throw refusal(`"${service.name}" cannot be frozen: its modules call openNode. ${advice}`);
}

/** The shortest way from the service's module to a file that `isWanted`; empty if there is none. */
function importChain({ inputs }: Built['metafile'], isWanted: (file: string) => boolean): string[] {
  const chains = new Map<string, string[]>([['<stdin>', []]]);
  for (const [file, chain] of chains) {
    if (isWanted(file)) return chain;
    for (const { path } of inputs[file]?.imports ?? [])
      if (!chains.has(path)) chains.set(path, [...chain, path]);
  }
  return [];
}

function headOf({ metafile }: Built): string {
  const imports = Object.values(metafile.outputs).flatMap((output) => output.imports);
  const lines = ['// Frozen by `kommander freeze`. Never edit or format this file.'];
  // Bundled CommonJS needs `require`, but only for the built-in modules of Node.js. So it does not
  // matter which path `createRequire` gets.
  if (imports.some(({ kind }) => kind === 'require-call'))
    lines.push(
      "import { createRequire as __createRequire } from 'node:module';",
      'const require = __createRequire(process.execPath);',
    );
  return `${lines.join('\n')}\n`;
}

/**
 * Removes the location of packages, which differs between hosts, from the file names that
 * esbuild writes into comments and into the wrappers of CommonJS modules.
 */
function withoutPackagePaths(text: string, files: readonly string[]): string {
  const inputs = new Set(files);
  const short = (path: string): string =>
    inputs.has(path) ? path.replace(/^.*node_modules\//, '') : path;
  return text
    .replace(/^\/\/ (.*node_modules\/.*)$/gm, (_, path: string) => `// ${short(path)}`)
    .replace(/^( +(?:async )?)"(.*node_modules\/[^"]*)"\(/gm, (_, indent: string, path: string) => {
      return `${indent}"${short(path)}"(`;
    });
}
