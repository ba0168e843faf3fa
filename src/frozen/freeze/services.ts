// Finds the services to freeze, without running any code: a module that imports the folder
// `NAME.versions`, and exports `NAME`, defines such a service.

import { realpathSync, statSync } from 'node:fs';
import { basename, dirname, resolve } from 'node:path';
import { type Built, type Esbuild, firstMessageOf, type PluginBuild } from './esbuild.ts';
import { refusal, shown } from './refusal.ts';

/** A service with frozen versions. All paths are absolute. */
export interface Service {
  /** The name under which its module exports it. */
  readonly name: string;
  readonly module: string;
  readonly folder: string;
  /** `index.mjs` serves packages whose `.js` files are CommonJS. */
  readonly index: string;
}

/** The import of a folder of versions. */
export const versionsImport: RegExp = /^\.\.?\/(?:.*\/)?[\w$]+\.versions\/index\.m?js$/;

/**
 * The services of these modules, and of all that they import outside of packages, sorted by name.
 *
 * @throws INVALID_ARGUMENT
 */
export async function servicesIn(esbuild: Esbuild, files: readonly string[]): Promise<Service[]> {
  const missing = files.find((file) => !statSync(file, { throwIfNoEntry: false })?.isFile());
  if (missing !== undefined)
    throw refusal(`${missing} is not a file: name a module that defines or imports your services`);
  const importers = new Map<string, Set<string>>();
  const setup = (build: PluginBuild): void =>
    build.onResolve({ filter: versionsImport }, ({ path, importer, resolveDir }) => {
      const index = resolve(resolveDir, path);
      importers.set(index, (importers.get(index) ?? new Set<string>()).add(importer));
      return { external: true };
    });
  await scan(esbuild, {
    entryPoints: files.map((file) => realpathSync(file)),
    bundle: true,
    packages: 'external',
    plugins: [{ name: 'versions', setup }],
  });
  if (importers.size === 0)
    throw refusal(
      `${files.join(', ')} has no service to freeze. For a service that is exported as shop, import \`versions\` from ./shop.versions/index.js, and begin its definition with \`...versions\``,
    );
  const services: Service[] = [];
  for (const [index, modules] of importers)
    services.push(await serviceOfFolder(esbuild, index, modules));
  services.sort((one, other) => (one.name < other.name ? -1 : 1));
  const twin = services.find(({ name }, at) => name === services[at + 1]?.name);
  if (twin !== undefined)
    throw refusal(
      `the versions of "${twin.name}" are imported by two paths; use one path for one service, and freeze others of that name by themselves`,
    );
  return services;
}

/** Finds the module that defines a folder's service. Tests, too, may import the folder. */
async function serviceOfFolder(
  esbuild: Esbuild,
  index: string,
  modules: Set<string>,
): Promise<Service> {
  const folder = dirname(index);
  const name = basename(folder, '.versions');
  for (const module of [...modules].sort()) {
    const { outputs } = (await scan(esbuild, { entryPoints: [module] })).metafile;
    if (Object.values(outputs).some(({ exports }) => exports.includes(name)))
      return { name, module, folder, index: basename(index) };
  }
  throw refusal(
    `${[...modules].map(shown).join(', ')} imports ${shown(folder)}, but does not export "${name}"; name the folder after the export of its service`,
  );
}

async function scan(esbuild: Esbuild, options: object): Promise<Built> {
  try {
    const quiet = { write: false, metafile: true, outdir: 'unused', logLevel: 'silent' };
    return await esbuild.build({ ...options, ...quiet, platform: 'node', format: 'esm' });
  } catch (error) {
    const { text, location } = firstMessageOf(error) ?? {};
    if (text === undefined) throw error;
    throw refusal(location ? `${location.file}:${location.line}: ${text}` : text);
  }
}
