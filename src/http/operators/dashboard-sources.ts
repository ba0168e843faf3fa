// Reads the files of the dashboard from its folder and from the package lit-html, as the browser is
// to get them. The build runs this, and so does a node that runs from the sources.

import { readdir, readFile } from 'node:fs/promises';
import nodeModule from 'node:module';
import { basename, extname } from 'node:path';

const libraryFiles = [
  'lit-html',
  'directive',
  'directive-helpers',
  'directives/guard',
  'directives/repeat',
];

/** The modules outside of its folder that the dashboard imports. They import nothing themselves. */
const sharedModules = ['../base/shell-word'];

/** The text of each file, by its name. */
export async function dashboardSources(): Promise<ReadonlyMap<string, string>> {
  const folder = new URL('../../dashboard/', import.meta.url);
  const textAt = (path: string, base: URL | string = folder): Promise<string> =>
    readFile(new URL(path, base), 'utf8');
  const found = new Map<string, string>();
  for (const name of libraryFiles) {
    // Node.js resolves the package to its build for servers, one folder below that for browsers.
    const code = await textAt(`../${name}.js`, import.meta.resolve('lit-html'));
    found.set(`${basename(name)}.js`, withFlatImports(code));
  }
  for (const name of await readdir(new URL('assets', folder)))
    found.set(name, await textAt(`assets/${name}`));
  const ending = extname(new URL(import.meta.url).pathname);
  const ownNames = await readdir(folder, { recursive: true });
  for (const name of [...ownNames.sort(), ...sharedModules.map((path) => path + ending)]) {
    if (!name.endsWith(ending)) continue;
    const source = await textAt(name);
    // Not imported by its name: Bun lacks the function, and only the sources need it.
    const code = ending === '.ts' ? nodeModule.stripTypeScriptTypes(source) : source;
    found.set(`${basename(name, ending)}.js`, withFlatImports(code));
  }
  return found;
}

/** All modules are served from one folder, so no two may have one name. It ends with `.js`. */
function withFlatImports(code: string): string {
  return code.replaceAll(
    /\} ?from ?["'](?:[\w.-]+\/)*([\w-]+)(?:\.[jt]s)?["']/g,
    '} from "./$1.js"',
  );
}
